//! Numbers, read from their JSON text. A value that would lose a digit does not fit.

use std::borrow::Cow;
use std::fmt::LowerExp;
use std::str::FromStr;

use apache_avro::schema::{DecimalSchema, InnerDecimalSchema};
use apache_avro::{BigDecimal, Decimal};

use super::json::{Json, Kind};
use super::misfit::Misfit;

/// The most characters of a number, and the largest exponent. Arithmetic on more takes too long.
const LENGTH_MAX: usize = 2_000;

pub(super) fn int(json: Json<'_>) -> Result<i32, Misfit> {
    match json.kind() {
        Kind::Number => integer(json.raw(), "an int"),
        _ => Err(json.is_not("an int")),
    }
}

/// Also takes a string, because JavaScript's numbers cannot hold every long.
pub(super) fn long(json: Json<'_>) -> Result<i64, Misfit> {
    integer(&number_text(json, "a long")?, "a long")
}

fn integer<T: FromStr>(text: &str, name: &str) -> Result<T, Misfit> {
    if let Ok(value) = text.parse() {
        return Ok(value);
    }
    let number = exact(text)?;
    if !number.is_integer() {
        return Err(Misfit::new(format!("expected {name}, found a fraction")));
    }
    let (digits, _) = number.with_scale(0).into_bigint_and_exponent();
    (digits.to_string().parse()).map_err(|_| Misfit::new(format!("out of range for {name}")))
}

/// `f32` or `f64`.
pub(super) trait Float: FromStr + LowerExp + Copy {
    const NAME: &str;
    /// Every number with this many digits keeps them.
    const DIGITS: usize;
}

impl Float for f32 {
    const NAME: &str = "a float";
    const DIGITS: usize = f32::DIGITS as usize;
}

impl Float for f64 {
    const NAME: &str = "a double";
    const DIGITS: usize = f64::DIGITS as usize;
}

/// A number fits if the float can be printed as that number again, or if it `may_round`.
pub(super) fn float<T: Float>(json: Json<'_>, may_round: bool) -> Result<T, Misfit> {
    let text = match json.raw() {
        r#""NaN""# | r#""Infinity""# | r#""-Infinity""# => {
            let parsed = json.raw().trim_matches('"').parse();
            return parsed.map_err(|_| json.is_not(T::NAME));
        }
        _ if json.kind() == Kind::Number => json.raw(),
        _ => return Err(json.is_not(T::NAME)),
    };
    let value: T = text.parse().map_err(|_| json.is_not(T::NAME))?;
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    if may_round || (digits <= T::DIGITS && !text.contains(['e', 'E'])) {
        return Ok(value);
    }
    let number = exact(text)?.normalized();
    let precision = number.digits() as usize - 1;
    let is_same = |printed: String| printed.parse().is_ok_and(|p: BigDecimal| p == number);
    match is_same(format!("{value:e}")) || is_same(format!("{value:.precision$e}")) {
        true => Ok(value),
        false => Err(Misfit::new(format!(
            "{} cannot hold this number without loss",
            T::NAME
        ))),
    }
}

pub(super) fn decimal(json: Json<'_>, schema: &DecimalSchema) -> Result<Decimal, Misfit> {
    let (number, precision, scale) = (big_decimal(json)?, schema.precision.get(), schema.scale);
    let misfit = |problem| {
        Misfit::new(format!(
            "too many digits {problem} the point for decimal({precision}, {scale})"
        ))
    };
    let scaled = number.with_scale(scale.min(2 * LENGTH_MAX) as i64);
    if scale > 2 * LENGTH_MAX || scaled != number {
        return Err(misfit("after"));
    }
    let is_too_long = scaled.digits() > precision as u64;
    let bytes = scaled.into_bigint_and_exponent().0.to_signed_bytes_be();
    let size_max = match &schema.inner {
        InnerDecimalSchema::Fixed(fixed) => fixed.size,
        InnerDecimalSchema::Bytes => usize::MAX,
    };
    if is_too_long || bytes.len() > size_max {
        return Err(misfit("before"));
    }
    Decimal::new(bytes).map_err(|error| Misfit::new(error.to_string()))
}

pub(super) fn big_decimal(json: Json<'_>) -> Result<BigDecimal, Misfit> {
    exact(&number_text(json, "a decimal")?)
}

/// Returns the text of a number, or of a string that contains one in JSON's syntax.
fn number_text<'a>(json: Json<'a>, expected: &str) -> Result<Cow<'a, str>, Misfit> {
    if json.kind() == Kind::Number {
        return Ok(json.raw().into());
    }
    let text = json.text(expected)?;
    let content = Json::parse(text.as_bytes());
    match content.is_ok_and(|json| json.kind() == Kind::Number && json.raw() == text) {
        true => Ok(text),
        false => Err(Misfit::new(format!("the string is not {expected}"))),
    }
}

fn exact(text: &str) -> Result<BigDecimal, Misfit> {
    let number = Some(text).filter(|text| text.len() <= LENGTH_MAX);
    let number = number.and_then(|text| BigDecimal::from_str(text).ok());
    number
        .filter(|number| number.fractional_digit_count().unsigned_abs() <= LENGTH_MAX as u64)
        .ok_or_else(|| Misfit::new(format!("the number has more than {LENGTH_MAX} digits")))
}
