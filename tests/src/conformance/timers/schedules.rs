//! Cron expressions and time zones on which every validator must agree.

const VALID_CRONS: &[&str] = &[
    "* * * * *",
    "@hourly",
    "@daily",
    "@weekly",
    "@monthly",
    "@yearly",
    " 0  9\t* * * ",
    "00 09 01 01 00",
    "*/59 */23 */31 */12 */7",
    "0,15-45/10,50/2 0-23 1-31 1-12 0-7",
    "0 0 * jan,Mar-MAY/2 mon-Fri",
    "0 0 * * FRI-MON",
    "0 0 * * 5-1",
    "0 0 * * MON-5,SAT/2",
    "0 0 29 2 *",
    "0 0 29 2 */7",
    "0 0 30 2 MON",
    "0 0 31 4/2 *",
    "0 0 29-31 FEB *",
];

const INVALID_CRONS: &[&str] = &[
    "* * * *",
    "* * * * * *",
    "@reboot",
    "@DAILY",
    "60 * * * *",
    "* 24 * * *",
    "* * 0 * *",
    "* * 32 * *",
    "* * * 0 *",
    "* * * 13 *",
    "* * * * 8",
    "99999999999999999999 * * * *",
    "*/0 * * * *",
    "*/60 * * * *",
    "* * * * */0",
    "5-1 * * * *",
    "* * * DEC-JAN *",
    "* * * JAN-3 *",
    "* * * JAN/2 *",
    "* * * MON *",
    "* * * * JAN",
    "1, * * * *",
    "1- * * * *",
    "*-5 * * * *",
    "0 0 L * *",
    "0 0 * * 5#3",
    "0 0 ? * MON",
    "0 0 1 JANUARY *",
    "0 0 30 2 *",
    "0 0 31 4-6/2,NOV */2",
];

const VALID_ZONES: &[&str] = &[
    "UTC",
    "Europe/Berlin",
    "europe/berlin",
    "America/Argentina/Buenos_Aires",
    "America/Port-au-Prince",
    "Etc/GMT+5",
];

const INVALID_ZONES: &[&str] = &[
    "Europe/Atlantis",
    "Europe",
    "CEST",
    "PST",
    "UTC+3",
    "+02:00",
    "Europe/Berlin1",
];

/// An argument that the error must name, and its value.
type Invalid = (&'static str, &'static str);

/// Returns each cron expression and zone, and what is invalid about them.
pub(super) fn all() -> impl Iterator<Item = (&'static str, &'static str, Option<Invalid>)> {
    let crons = VALID_CRONS.iter().map(|&cron| (cron, "UTC", None));
    let zones = VALID_ZONES.iter().map(|&zone| ("@daily", zone, None));
    let bad_crons = INVALID_CRONS
        .iter()
        .map(|&cron| (cron, "UTC", Some(("cron", cron))));
    let bad_zones = INVALID_ZONES
        .iter()
        .map(|&zone| ("@daily", zone, Some(("time_zone", zone))));
    crons.chain(zones).chain(bad_crons).chain(bad_zones)
}
