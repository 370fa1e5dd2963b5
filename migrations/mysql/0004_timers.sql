
-- Messages that wait under a name. Null stands for the usual value, as in outbox_message. Every
-- statement locks by name only: a lock on the index fire_at could deadlock with a writer.
create table if not exists outbox_timer (
    name         varbinary(512) not null primary key,
    id           binary(16)     not null,
    topic        varbinary(249) not null,
    message_key  varbinary(512),
    content_type varbinary(127),
    -- When a relay next handles it.
    fire_at      datetime(6)    not null,
    -- When it was first set. With cron: when the schedule was set, or its last occurrence.
    since        datetime(6)    not null,
    cron         varbinary(512),
    time_zone    varbinary(63),
    -- Why a relay could not fire it.
    problem      blob,
    headers      mediumblob,
    payload      mediumblob     not null,
    key fire_at (fire_at)
) engine = InnoDB row_format = dynamic;

-- The IANA time zones that a timer may name, in lower case. The server's own tables are often
-- empty. An operator can insert a newer zone.
create table if not exists outbox_time_zone (
    name varbinary(63) not null primary key
) engine = InnoDB row_format = dynamic;

insert ignore into outbox_time_zone (name) values
    ('africa/abidjan'), ('africa/accra'), ('africa/addis_ababa'), ('africa/algiers'),
    ('africa/asmara'), ('africa/asmera'), ('africa/bamako'), ('africa/bangui'), ('africa/banjul'),
    ('africa/bissau'), ('africa/blantyre'), ('africa/brazzaville'), ('africa/bujumbura'),
    ('africa/cairo'), ('africa/casablanca'), ('africa/ceuta'), ('africa/conakry'), ('africa/dakar'),
    ('africa/dar_es_salaam'), ('africa/djibouti'), ('africa/douala'), ('africa/el_aaiun'),
    ('africa/freetown'), ('africa/gaborone'), ('africa/harare'), ('africa/johannesburg'),
    ('africa/juba'), ('africa/kampala'), ('africa/khartoum'), ('africa/kigali'),
    ('africa/kinshasa'), ('africa/lagos'), ('africa/libreville'), ('africa/lome'),
    ('africa/luanda'), ('africa/lubumbashi'), ('africa/lusaka'), ('africa/malabo'),
    ('africa/maputo'), ('africa/maseru'), ('africa/mbabane'), ('africa/mogadishu'),
    ('africa/monrovia'), ('africa/nairobi'), ('africa/ndjamena'), ('africa/niamey'),
    ('africa/nouakchott'), ('africa/ouagadougou'), ('africa/porto-novo'), ('africa/sao_tome'),
    ('africa/timbuktu'), ('africa/tripoli'), ('africa/tunis'), ('africa/windhoek'),
    ('america/adak'), ('america/anchorage'), ('america/anguilla'), ('america/antigua'),
    ('america/araguaina'), ('america/argentina/buenos_aires'), ('america/argentina/catamarca'),
    ('america/argentina/comodrivadavia'), ('america/argentina/cordoba'),
    ('america/argentina/jujuy'), ('america/argentina/la_rioja'), ('america/argentina/mendoza'),
    ('america/argentina/rio_gallegos'), ('america/argentina/salta'), ('america/argentina/san_juan'),
    ('america/argentina/san_luis'), ('america/argentina/tucuman'), ('america/argentina/ushuaia'),
    ('america/aruba'), ('america/asuncion'), ('america/atikokan'), ('america/atka'),
    ('america/bahia'), ('america/bahia_banderas'), ('america/barbados'), ('america/belem'),
    ('america/belize'), ('america/blanc-sablon'), ('america/boa_vista'), ('america/bogota'),
    ('america/boise'), ('america/buenos_aires'), ('america/cambridge_bay'),
    ('america/campo_grande'), ('america/cancun'), ('america/caracas'), ('america/catamarca'),
    ('america/cayenne'), ('america/cayman'), ('america/chicago'), ('america/chihuahua'),
    ('america/ciudad_juarez'), ('america/coral_harbour'), ('america/cordoba'),
    ('america/costa_rica'), ('america/coyhaique'), ('america/creston'), ('america/cuiaba'),
    ('america/curacao'), ('america/danmarkshavn'), ('america/dawson'), ('america/dawson_creek'),
    ('america/denver'), ('america/detroit'), ('america/dominica'), ('america/edmonton'),
    ('america/eirunepe'), ('america/el_salvador'), ('america/ensenada'), ('america/fort_nelson'),
    ('america/fort_wayne'), ('america/fortaleza'), ('america/glace_bay'), ('america/godthab'),
    ('america/goose_bay'), ('america/grand_turk'), ('america/grenada'), ('america/guadeloupe'),
    ('america/guatemala'), ('america/guayaquil'), ('america/guyana'), ('america/halifax'),
    ('america/havana'), ('america/hermosillo'), ('america/indiana/indianapolis'),
    ('america/indiana/knox'), ('america/indiana/marengo'), ('america/indiana/petersburg'),
    ('america/indiana/tell_city'), ('america/indiana/vevay'), ('america/indiana/vincennes'),
    ('america/indiana/winamac'), ('america/indianapolis'), ('america/inuvik'), ('america/iqaluit'),
    ('america/jamaica'), ('america/jujuy'), ('america/juneau'), ('america/kentucky/louisville'),
    ('america/kentucky/monticello'), ('america/knox_in'), ('america/kralendijk'),
    ('america/la_paz'), ('america/lima'), ('america/los_angeles'), ('america/louisville'),
    ('america/lower_princes'), ('america/maceio'), ('america/managua'), ('america/manaus'),
    ('america/marigot'), ('america/martinique'), ('america/matamoros'), ('america/mazatlan'),
    ('america/mendoza'), ('america/menominee'), ('america/merida'), ('america/metlakatla'),
    ('america/mexico_city'), ('america/miquelon'), ('america/moncton'), ('america/monterrey'),
    ('america/montevideo'), ('america/montreal'), ('america/montserrat'), ('america/nassau'),
    ('america/new_york'), ('america/nipigon'), ('america/nome'), ('america/noronha'),
    ('america/north_dakota/beulah'), ('america/north_dakota/center'),
    ('america/north_dakota/new_salem'), ('america/nuuk'), ('america/ojinaga'), ('america/panama'),
    ('america/pangnirtung'), ('america/paramaribo'), ('america/phoenix'),
    ('america/port-au-prince'), ('america/port_of_spain'), ('america/porto_acre'),
    ('america/porto_velho'), ('america/puerto_rico'), ('america/punta_arenas'),
    ('america/rainy_river'), ('america/rankin_inlet'), ('america/recife'), ('america/regina'),
    ('america/resolute'), ('america/rio_branco'), ('america/rosario'), ('america/santa_isabel'),
    ('america/santarem'), ('america/santiago'), ('america/santo_domingo'), ('america/sao_paulo'),
    ('america/scoresbysund'), ('america/shiprock'), ('america/sitka'), ('america/st_barthelemy'),
    ('america/st_johns'), ('america/st_kitts'), ('america/st_lucia'), ('america/st_thomas'),
    ('america/st_vincent'), ('america/swift_current'), ('america/tegucigalpa'), ('america/thule'),
    ('america/thunder_bay'), ('america/tijuana'), ('america/toronto'), ('america/tortola'),
    ('america/vancouver'), ('america/virgin'), ('america/whitehorse'), ('america/winnipeg'),
    ('america/yakutat'), ('america/yellowknife'), ('antarctica/casey'), ('antarctica/davis'),
    ('antarctica/dumontdurville'), ('antarctica/macquarie'), ('antarctica/mawson'),
    ('antarctica/mcmurdo'), ('antarctica/palmer'), ('antarctica/rothera'),
    ('antarctica/south_pole'), ('antarctica/syowa'), ('antarctica/troll'), ('antarctica/vostok'),
    ('arctic/longyearbyen'), ('asia/aden'), ('asia/almaty'), ('asia/amman'), ('asia/anadyr'),
    ('asia/aqtau'), ('asia/aqtobe'), ('asia/ashgabat'), ('asia/ashkhabad'), ('asia/atyrau'),
    ('asia/baghdad'), ('asia/bahrain'), ('asia/baku'), ('asia/bangkok'), ('asia/barnaul'),
    ('asia/beirut'), ('asia/bishkek'), ('asia/brunei'), ('asia/calcutta'), ('asia/chita'),
    ('asia/choibalsan'), ('asia/chongqing'), ('asia/chungking'), ('asia/colombo'), ('asia/dacca'),
    ('asia/damascus'), ('asia/dhaka'), ('asia/dili'), ('asia/dubai'), ('asia/dushanbe'),
    ('asia/famagusta'), ('asia/gaza'), ('asia/harbin'), ('asia/hebron'), ('asia/ho_chi_minh'),
    ('asia/hong_kong'), ('asia/hovd'), ('asia/irkutsk'), ('asia/istanbul'), ('asia/jakarta'),
    ('asia/jayapura'), ('asia/jerusalem'), ('asia/kabul'), ('asia/kamchatka'), ('asia/karachi'),
    ('asia/kashgar'), ('asia/kathmandu'), ('asia/katmandu'), ('asia/khandyga'), ('asia/kolkata'),
    ('asia/krasnoyarsk'), ('asia/kuala_lumpur'), ('asia/kuching'), ('asia/kuwait'), ('asia/macao'),
    ('asia/macau'), ('asia/magadan'), ('asia/makassar'), ('asia/manila'), ('asia/muscat'),
    ('asia/nicosia'), ('asia/novokuznetsk'), ('asia/novosibirsk'), ('asia/omsk'), ('asia/oral'),
    ('asia/phnom_penh'), ('asia/pontianak'), ('asia/pyongyang'), ('asia/qatar'), ('asia/qostanay'),
    ('asia/qyzylorda'), ('asia/rangoon'), ('asia/riyadh'), ('asia/saigon'), ('asia/sakhalin'),
    ('asia/samarkand'), ('asia/seoul'), ('asia/shanghai'), ('asia/singapore'),
    ('asia/srednekolymsk'), ('asia/taipei'), ('asia/tashkent'), ('asia/tbilisi'), ('asia/tehran'),
    ('asia/tel_aviv'), ('asia/thimbu'), ('asia/thimphu'), ('asia/tokyo'), ('asia/tomsk'),
    ('asia/ujung_pandang'), ('asia/ulaanbaatar'), ('asia/ulan_bator'), ('asia/urumqi'),
    ('asia/ust-nera'), ('asia/vientiane'), ('asia/vladivostok'), ('asia/yakutsk'), ('asia/yangon'),
    ('asia/yekaterinburg'), ('asia/yerevan'), ('atlantic/azores'), ('atlantic/bermuda'),
    ('atlantic/canary'), ('atlantic/cape_verde'), ('atlantic/faeroe'), ('atlantic/faroe'),
    ('atlantic/jan_mayen'), ('atlantic/madeira'), ('atlantic/reykjavik'),
    ('atlantic/south_georgia'), ('atlantic/st_helena'), ('atlantic/stanley'), ('australia/act'),
    ('australia/adelaide'), ('australia/brisbane'), ('australia/broken_hill'),
    ('australia/canberra'), ('australia/currie'), ('australia/darwin'), ('australia/eucla'),
    ('australia/hobart'), ('australia/lhi'), ('australia/lindeman'), ('australia/lord_howe'),
    ('australia/melbourne'), ('australia/north'), ('australia/nsw'), ('australia/perth'),
    ('australia/queensland'), ('australia/south'), ('australia/sydney'), ('australia/tasmania'),
    ('australia/victoria'), ('australia/west'), ('australia/yancowinna'), ('brazil/acre'),
    ('brazil/denoronha'), ('brazil/east'), ('brazil/west'), ('canada/atlantic'), ('canada/central'),
    ('canada/eastern'), ('canada/mountain'), ('canada/newfoundland'), ('canada/pacific'),
    ('canada/saskatchewan'), ('canada/yukon'), ('cet'), ('chile/continental'),
    ('chile/easterisland'), ('cst6cdt'), ('cuba'), ('eet'), ('egypt'), ('eire'), ('est'),
    ('est5edt'), ('etc/gmt'), ('etc/gmt+0'), ('etc/gmt+1'), ('etc/gmt+10'), ('etc/gmt+11'),
    ('etc/gmt+12'), ('etc/gmt+2'), ('etc/gmt+3'), ('etc/gmt+4'), ('etc/gmt+5'), ('etc/gmt+6'),
    ('etc/gmt+7'), ('etc/gmt+8'), ('etc/gmt+9'), ('etc/gmt-0'), ('etc/gmt-1'), ('etc/gmt-10'),
    ('etc/gmt-11'), ('etc/gmt-12'), ('etc/gmt-13'), ('etc/gmt-14'), ('etc/gmt-2'), ('etc/gmt-3'),
    ('etc/gmt-4'), ('etc/gmt-5'), ('etc/gmt-6'), ('etc/gmt-7'), ('etc/gmt-8'), ('etc/gmt-9'),
    ('etc/gmt0'), ('etc/greenwich'), ('etc/uct'), ('etc/universal'), ('etc/utc'), ('etc/zulu'),
    ('europe/amsterdam'), ('europe/andorra'), ('europe/astrakhan'), ('europe/athens'),
    ('europe/belfast'), ('europe/belgrade'), ('europe/berlin'), ('europe/bratislava'),
    ('europe/brussels'), ('europe/bucharest'), ('europe/budapest'), ('europe/busingen'),
    ('europe/chisinau'), ('europe/copenhagen'), ('europe/dublin'), ('europe/gibraltar'),
    ('europe/guernsey'), ('europe/helsinki'), ('europe/isle_of_man'), ('europe/istanbul'),
    ('europe/jersey'), ('europe/kaliningrad'), ('europe/kiev'), ('europe/kirov'), ('europe/kyiv'),
    ('europe/lisbon'), ('europe/ljubljana'), ('europe/london'), ('europe/luxembourg'),
    ('europe/madrid'), ('europe/malta'), ('europe/mariehamn'), ('europe/minsk'), ('europe/monaco'),
    ('europe/moscow'), ('europe/nicosia'), ('europe/oslo'), ('europe/paris'), ('europe/podgorica'),
    ('europe/prague'), ('europe/riga'), ('europe/rome'), ('europe/samara'), ('europe/san_marino'),
    ('europe/sarajevo'), ('europe/saratov'), ('europe/simferopol'), ('europe/skopje'),
    ('europe/sofia'), ('europe/stockholm'), ('europe/tallinn'), ('europe/tirane'),
    ('europe/tiraspol'), ('europe/ulyanovsk'), ('europe/uzhgorod'), ('europe/vaduz'),
    ('europe/vatican'), ('europe/vienna'), ('europe/vilnius'), ('europe/volgograd'),
    ('europe/warsaw'), ('europe/zagreb'), ('europe/zaporozhye'), ('europe/zurich'), ('gb'),
    ('gb-eire'), ('gmt'), ('gmt+0'), ('gmt-0'), ('gmt0'), ('greenwich'), ('hongkong'), ('hst'),
    ('iceland'), ('indian/antananarivo'), ('indian/chagos'), ('indian/christmas'), ('indian/cocos'),
    ('indian/comoro'), ('indian/kerguelen'), ('indian/mahe'), ('indian/maldives'),
    ('indian/mauritius'), ('indian/mayotte'), ('indian/reunion'), ('iran'), ('israel'), ('jamaica'),
    ('japan'), ('kwajalein'), ('libya'), ('met'), ('mexico/bajanorte'), ('mexico/bajasur'),
    ('mexico/general'), ('mst'), ('mst7mdt'), ('navajo'), ('nz'), ('nz-chat'), ('pacific/apia'),
    ('pacific/auckland'), ('pacific/bougainville'), ('pacific/chatham'), ('pacific/chuuk'),
    ('pacific/easter'), ('pacific/efate'), ('pacific/enderbury'), ('pacific/fakaofo'),
    ('pacific/fiji'), ('pacific/funafuti'), ('pacific/galapagos'), ('pacific/gambier'),
    ('pacific/guadalcanal'), ('pacific/guam'), ('pacific/honolulu'), ('pacific/johnston'),
    ('pacific/kanton'), ('pacific/kiritimati'), ('pacific/kosrae'), ('pacific/kwajalein'),
    ('pacific/majuro'), ('pacific/marquesas'), ('pacific/midway'), ('pacific/nauru'),
    ('pacific/niue'), ('pacific/norfolk'), ('pacific/noumea'), ('pacific/pago_pago'),
    ('pacific/palau'), ('pacific/pitcairn'), ('pacific/pohnpei'), ('pacific/ponape'),
    ('pacific/port_moresby'), ('pacific/rarotonga'), ('pacific/saipan'), ('pacific/samoa'),
    ('pacific/tahiti'), ('pacific/tarawa'), ('pacific/tongatapu'), ('pacific/truk'),
    ('pacific/wake'), ('pacific/wallis'), ('pacific/yap'), ('poland'), ('portugal'), ('prc'),
    ('pst8pdt'), ('roc'), ('rok'), ('singapore'), ('turkey'), ('uct'), ('universal'), ('us/alaska'),
    ('us/aleutian'), ('us/arizona'), ('us/central'), ('us/east-indiana'), ('us/eastern'),
    ('us/hawaii'), ('us/indiana-starke'), ('us/michigan'), ('us/mountain'), ('us/pacific'),
    ('us/samoa'), ('utc'), ('w-su'), ('wet'), ('zulu');

delimiter $$

-- Starts a transaction unless the caller has one, and returns whether it did. Outside a
-- transaction, a savepoint ends with its statement.
create procedure if not exists outbox_begin(out began bool)
begin
    declare continue handler for 1305 set began = true;
    set began = false;
    if @@autocommit then
        savepoint outbox_begin;
        release savepoint outbox_begin;
    end if;
    if began then
        start transaction;
    end if;
end$$

-- The definer may be allowed to write on a read-only server.
create procedure if not exists outbox_check_writable()
begin
    if concat(@@read_only) not in ('0', 'OFF') then
        signal sqlstate 'HY000' set mysql_errno = 1290, message_text = 'the server is read-only';
    end if;
end$$

-- Checks the name of a timer, or a dedup key.
create procedure if not exists outbox_check_name(field longblob, given longblob)
begin
    if coalesce(length(given), 0) = 0 then
        call outbox_reject(concat(field, if(given is null, ' is null', ' is empty'),
                                  ': give 1 to 512 bytes'));
    end if;
    call outbox_check_text(field, given, 512);
end$$

-- Converts seconds to microseconds, and checks their range.
create procedure if not exists outbox_parse_seconds(
    field longblob, given longblob, least_ms int, most_days int, out micros bigint)
begin
    declare seconds double;
    if length(given) <= 80 and convert(given using latin1) collate latin1_bin
        regexp '^[+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([eE][+-]?[0-9]{1,2})?\\z'
    then
        set seconds = convert(given using latin1);
    end if;
    if (seconds between least_ms / 1e3 and most_days * 86400e0) is not true then
        call outbox_reject(concat(field, ' is ', coalesce(left(given, 30), 'null'),
            ': give seconds, from ', least_ms, ' ms to ', most_days, ' days'));
    end if;
    set micros = round(seconds * 1e6);
end$$

-- Replaces null with a UUIDv7, as outbox_enqueue_bytes does.
create procedure if not exists outbox_default_id(inout id longblob)
begin
    set id = coalesce(id, concat(
        unhex(lpad(hex(timestampdiff(microsecond, '1970-01-01', utc_timestamp(6)) div 1000
                       * 256 + 112 + ascii(random_bytes(1)) % 16), 14, '0')),
        random_bytes(1), char(128 + ascii(random_bytes(1)) % 64), random_bytes(7)));
end$$

-- Returns one row with the id as text.
create procedure if not exists outbox_return_id(p_id binary(16))
begin
    declare digits char(32) character set utf8mb4 collate utf8mb4_general_ci default lower(hex(p_id));
    select concat_ws('-', left(digits, 8), substring(digits, 9, 4), substring(digits, 13, 4),
                     substring(digits, 17, 4), right(digits, 12)) as id;
end$$

-- Accepts only expressions that outbox_core::Schedule accepts, and that have an occurrence.
create procedure if not exists outbox_check_cron(p_cron longblob)
work: begin
    declare months varchar(47) character set latin1
        default 'jan,feb,mar,apr,may,jun,jul,aug,sep,oct,nov,dec';
    declare weekdays varchar(27) character set latin1 default 'sun,mon,tue,wed,thu,fri,sat';
    declare body, parts, part, span, low_text, high_text varchar(513) character set latin1;
    declare place, lowest, highest, low, high, step int default 0;
    declare first_day int default 31;
    declare longest_month int default 0;
    declare invalid blob default concat('cron "', left(p_cron, 40), '" is invalid: ');
    call outbox_check_text('cron', p_cron, 512);
    set body = trim(regexp_replace(convert(p_cron using latin1), '[ \t\n\r]+', ' '));
    if cast(body as binary) in ('@hourly', '@daily', '@weekly', '@monthly', '@yearly') then
        leave work;
    elseif length(body) - length(replace(body, ' ', '')) <> 4 then
        call outbox_reject(concat(invalid, 'give 5 fields: minute hour day-of-month month day-of-week'));
    end if;
    while place < 5 do
        set place = place + 1, lowest = place in (3, 4), highest = elt(place, 59, 23, 31, 12, 7),
            parts = concat(lower(substring_index(substring_index(body, ' ', place), ' ', -1)), ',');
        while parts <> '' do
            set part = substring_index(parts, ',', 1), parts = substring(parts, length(part) + 2),
                span = substring_index(part, '/', 1), low = null,
                low_text = substring_index(span, '-', 1), high_text = substring_index(span, '-', -1);
            -- A range of months has two names or two numbers. A single name has no step.
            if part collate latin1_bin regexp concat('^(', case place
                when 4 then '[a-z]{3}\\z|[a-z]{3}-[a-z]{3}|'
                when 5 then '([a-z]{3}|[0-9]{1,9})(-([a-z]{3}|[0-9]{1,9}))?|' else '' end,
                '[*]|[0-9]{1,9}(-[0-9]{1,9})?)(/[0-9]{1,9})?\\z')
            then
                set step = if(span = part, 1, substring_index(part, '/', -1));
                if span = '*' then
                    set low = lowest, high = highest;
                else
                    set low = case when ascii(low_text) < 58 then low_text
                                   when place = 4 then find_in_set(low_text, months)
                                   else find_in_set(low_text, weekdays) - 1 end,
                        high = case when span <> part and span = low_text then highest
                                    when ascii(high_text) < 58 then high_text
                                    when place = 4 then find_in_set(high_text, months)
                                    else find_in_set(high_text, weekdays) - 1 end;
                end if;
            end if;
            -- A range of weekdays may wrap around.
            if (low between lowest and highest and high between lowest and highest and step > 0
                and (place = 5 or low <= high and step <= highest)) is not true
            then
                call outbox_reject(concat(invalid,
                    elt(place, 'minute', 'hour', 'day of month', 'month', 'day of week'), ' "',
                    left(part, 12), '" is not *, N or A-B[/STEP] in ', lowest, ' to ', highest));
            elseif place = 3 then
                set first_day = least(first_day, low);
            end if;
            while place = 4 and low <= high do
                set longest_month = greatest(longest_month, day(last_day(concat('2000-', low, '-01')))),
                    low = low + step;
            end while;
        end while;
    end while;
    -- A restricted day of week is sufficient by itself.
    if first_day > longest_month and substring_index(body, ' ', -1) like '*%' then
        call outbox_reject(concat(invalid, 'none of its months has such a day'));
    end if;
end$$

-- Sets or replaces a timer, and returns one row with its message's id.
--
-- With innodb_snapshot_isolation, the default from MariaDB 11.6 on, locking a row that is newer than
-- the caller's snapshot rolls its transaction back. Here and below, a comment that only MariaDB runs
-- turns that off for one statement.
create procedure if not exists outbox_set_timer(
    p_name longblob, p_topic longblob, p_payload longblob, p_content_type longblob,
    p_fire_at longblob, p_delay_seconds longblob, p_cron longblob, p_time_zone longblob,
    p_max_wait_seconds longblob, p_key longblob, p_headers longblob, p_id longblob)
begin
    declare v_now datetime(6) default utc_timestamp(6);
    declare v_fire_at datetime(6) default v_now;
    declare v_delay, v_max_wait bigint;
    declare no_time, with_occurrence longblob;
    declare is_zone, began bool default false;
    declare exit handler for sqlexception begin if began then rollback; end if; resignal; end;
    call outbox_check_writable();
    call outbox_check_name('name', p_name);
    call outbox_check_message('', p_topic, p_payload, p_content_type, p_key, p_headers, no_time,
                              no_time, p_id);
    if (p_fire_at is not null) + (p_delay_seconds is not null) + (p_cron is not null) <> 1 then
        call outbox_reject('give exactly one of fire_at, delay_seconds and cron');
    elseif p_cron is null and p_time_zone is not null then
        call outbox_reject(concat('time_zone "', left(p_time_zone, 40), '" is allowed only with cron'));
    elseif p_fire_at is not null then
        call outbox_parse_time('fire_at', p_fire_at);
        set v_fire_at = p_fire_at;
    elseif p_delay_seconds is not null then
        call outbox_parse_seconds('delay_seconds', p_delay_seconds, 0, 36500, v_delay);
        set v_fire_at = v_now + interval v_delay microsecond;
    elseif p_max_wait_seconds is not null then
        call outbox_reject('max_wait_seconds cannot be combined with cron');
    else
        call outbox_check_cron(p_cron);
        set p_time_zone = coalesce(p_time_zone, 'UTC');
        call outbox_check_text('time_zone', p_time_zone, 63);
        select count(*) into is_zone from outbox_time_zone
         where name = cast(lower(convert(p_time_zone using latin1)) as binary);
        if not is_zone then
            call outbox_reject(concat('time_zone "', left(p_time_zone, 40),
                '" is not a time zone. Hint: use an IANA name such as Europe/Berlin or UTC'));
        end if;
        set with_occurrence = json_set(convert(coalesce(p_headers, '{}') using utf8mb4),
                                       '$."outbox-occurrence"', '2000-01-01T00:00:00Z');
        call outbox_check_headers('', with_occurrence);
        call outbox_begin(began);
    end if;
    if p_max_wait_seconds is not null then
        call outbox_parse_seconds('max_wait_seconds', p_max_wait_seconds, 1, 36500, v_max_wait);
    end if;
    call outbox_default_id(p_id);
    set p_content_type = nullif(p_content_type, 'application/json');
    -- Each assignment sees those before it, so cron and time_zone come last.
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    insert into outbox_timer
        (name, id, topic, message_key, content_type, fire_at, since, cron, time_zone, headers, payload)
    values
        (p_name, p_id, p_topic, p_key, p_content_type,
         least(v_fire_at, coalesce(v_now + interval v_max_wait microsecond, v_fire_at)), v_now,
         p_cron, p_time_zone, p_headers, p_payload)
    on duplicate key update
        id = if(cron = p_cron and time_zone = p_time_zone, id, p_id),
        since = if(cron <=> p_cron and time_zone <=> p_time_zone, since, v_now),
        fire_at = if(cron = p_cron and time_zone = p_time_zone, fire_at,
                     least(v_fire_at, coalesce(since + interval v_max_wait microsecond, v_fire_at))),
        topic = p_topic, message_key = p_key, content_type = p_content_type, headers = p_headers,
        payload = p_payload, problem = null, cron = p_cron, time_zone = p_time_zone;
    if p_cron is not null then
        /*M!110402 set statement innodb_snapshot_isolation = off for */
        select id into p_id from outbox_timer where name = p_name for update;
    end if;
    if began then
        commit and no chain no release;
    end if;
    call outbox_return_id(p_id);
end$$

-- Deletes a timer. Returns one row: 1 if it existed, otherwise 0.
--
-- At REPEATABLE READ, deleting a missing row locks its gap, which blocks other names. So this
-- first inserts a placeholder unless the row exists, and thereby locks only that name.
create procedure if not exists outbox_cancel_timer(p_name longblob)
begin
    declare cancelled int;
    declare began bool default false;
    declare exit handler for sqlexception begin if began then rollback; end if; resignal; end;
    call outbox_check_writable();
    call outbox_check_name('name', p_name);
    call outbox_begin(began);
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    insert into outbox_timer (name, id, topic, fire_at, since, payload)
    values (p_name, '', '', '9999-12-31', utc_timestamp(6), '') on duplicate key update name = name;
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    select topic <> '' into cancelled from outbox_timer where name = p_name for update;
    /*M!110402 set statement innodb_snapshot_isolation = off for */
    delete from outbox_timer where name = p_name;
    if began then
        commit and no chain no release;
    end if;
    select cancelled;
end$$

-- Creates the missing lock rows for the strict keys of these timers, each in its own transaction.
-- An insert can wait for a writer, which outbox_fire_timers must not do while it holds a timer.
create procedure if not exists outbox_prepare_strict_keys(p_timers longtext character set ascii)
begin
    declare v_hash binary(16);
    declare done bool default false;
    declare missing cursor for
        select distinct unhex(left(sha2(concat(t.topic, ' ', t.message_key), 256), 32))
          from json_table(p_timers, '$[*]' columns (name varchar(1024) character set ascii path '$.name')) j
               straight_join outbox_timer t force index (primary) on t.name = unhex(j.name)
               straight_join outbox_topic s on s.name = t.topic
               left join outbox_strict_key k
                 on k.hash = unhex(left(sha2(concat(t.topic, ' ', t.message_key), 256), 32))
         where s.strict and t.message_key is not null and k.hash is null;
    declare continue handler for not found set done = true;
    declare continue handler for 1062, 1205, 1213 begin end;
    -- A writer's uncommitted row counts as existing.
    set transaction isolation level read uncommitted;
    start transaction;
    open missing;
    commit;
    hashes: loop
        fetch missing into v_hash;
        if done then
            leave hashes;
        end if;
        insert into outbox_strict_key (hash, created_at) values (v_hash, utc_timestamp(6));
    end loop;
end$$

-- Fires the listed timers in order, until their payloads reach p_bytes. It commits, so a frozen
-- relay holds no lock. Returns one row: the timers that it fired, handled and skipped.
--
-- p_timers is a JSON array of objects with the name and id (in hex), since and fire_at that the relay
-- has read. A timer is skipped if it has changed, or if another transaction holds it or its strict
-- key. A recurring timer's object also has its next state, and its occurrence if one is due.
create procedure if not exists outbox_fire_timers(p_timers longtext character set ascii, p_bytes bigint)
begin
    declare v_name, v_id, v_topic, v_key, v_type, v_headers, v_payload, v_problem longblob;
    declare v_occurrence_id, v_hash longblob;
    declare v_occurrence varchar(32) character set utf8mb4;
    declare v_rejection text character set utf8mb4;
    declare v_since, v_fire_at, v_next_since, v_next_fire_at datetime(6);
    declare done, is_free, is_strict, any_strict bool default false;
    declare fired, handled, skipped int default 0;
    declare callers_timeout bigint default @@innodb_lock_wait_timeout;
    declare timers cursor for
        select unhex(j.name), unhex(j.id), j.since, j.fire_at, j.next_since, j.next_fire_at,
               unhex(j.problem), unhex(j.occurrence_id), j.occurrence
          from json_table(p_timers, '$[*]' columns (
                   name varchar(1024) character set ascii path '$.name',
                   id char(32) character set ascii path '$.id',
                   since datetime(6) path '$.since',
                   fire_at datetime(6) path '$.fire_at',
                   next_since datetime(6) path '$.next_since',
                   next_fire_at datetime(6) path '$.next_fire_at',
                   problem text character set ascii path '$.problem',
                   occurrence_id char(32) character set ascii path '$.occurrence_id',
                   occurrence varchar(32) character set ascii path '$.occurrence')) j;
    declare exit handler for sqlexception begin
        rollback;
        set innodb_lock_wait_timeout = callers_timeout;
        resignal;
    end;
    call outbox_check_writable();
    set innodb_lock_wait_timeout = 1;
    select max(strict) into any_strict from outbox_topic;
    if any_strict then
        call outbox_prepare_strict_keys(p_timers);
    end if;
    set transaction isolation level read committed;
    start transaction;
    batch: begin
        -- A gap lock at the end of outbox_message blocks every enqueue. The relay tries again.
        declare exit handler for 1205, 1213 begin rollback; set fired = 0, handled = 0, skipped = 0; end;
        declare continue handler for not found set done = true;
        open timers;
        due: while p_bytes > 0 do
            set done = false;
            fetch timers into v_name, v_id, v_since, v_fire_at, v_next_since, v_next_fire_at,
                              v_problem, v_occurrence_id, v_occurrence;
            if done then
                leave batch;
            end if;
            set is_free = false, v_rejection = null;
            select id = v_id and since = v_since and fire_at = v_fire_at and fire_at <= utc_timestamp(6)
                   and (cron is null) = (v_next_fire_at is null),
                   topic, message_key, content_type, headers, payload
              into is_free, v_topic, v_key, v_type, v_headers, v_payload
              from outbox_timer where name = v_name for update skip locked;
            if is_free and v_key is not null then
                select max(strict) into is_strict from outbox_topic where name = v_topic;
                if is_strict and (v_next_fire_at is null or v_occurrence is not null) then
                    set v_hash = unhex(left(sha2(concat(v_topic, ' ', v_key), 256), 32));
                    select count(*) into is_free from outbox_strict_key
                     where hash = v_hash for update skip locked;
                end if;
            end if;
            if not is_free then
                set skipped = skipped + 1;
                iterate due;
            end if;
            if v_next_fire_at is null or v_occurrence is not null then
                begin
                    declare exit handler for sqlstate '22023'
                        get diagnostics condition 1 v_rejection = message_text;
                    if v_occurrence is not null then
                        call outbox_check_headers('', v_headers);
                        set v_id = v_occurrence_id,
                            v_headers = json_set(convert(coalesce(v_headers, '{}') using utf8mb4),
                                                 '$."outbox-occurrence"', v_occurrence);
                    end if;
                    call outbox_enqueue_bytes(v_topic, v_payload, v_type, v_key, v_headers, null,
                                              null, v_id);
                    set fired = fired + 1;
                end;
            end if;
            if v_rejection is not null then
                update outbox_timer set problem = v_rejection, fire_at = utc_timestamp(6) + interval 1 minute
                 where name = v_name;
            elseif v_next_fire_at is null then
                delete from outbox_timer where name = v_name;
            else
                update outbox_timer set since = v_next_since, fire_at = v_next_fire_at, problem = v_problem
                 where name = v_name;
            end if;
            set handled = handled + 1, p_bytes = p_bytes - length(v_payload);
        end while;
    end;
    commit;
    set innodb_lock_wait_timeout = callers_timeout;
    select fired, handled, skipped;
end$$

delimiter ;
