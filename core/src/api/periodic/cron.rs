//! Cron schedules with the rules of Debian's cron. croner parses and searches, and jiff has the calendar and the zones.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule, Year};
use croner::time::{CivilDateTime, CronDateTime, Resolution, Weekday};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

use bruit_os::clock;
use bruit_proto::consensus::calls::periodic::{Run, Timetable};
use bruit_proto::error::{Code, Error};

const DAY: i64 = 86_400;

/// A time zone: the seconds that it is ahead of UTC at a Unix time. Python supplies its own zones this way.
pub type UtcOffset = Arc<dyn Fn(i64) -> i32 + Send + Sync>;

pub(super) struct Cron {
    pattern: croner::Cron,
    zone: UtcOffset,
}

/// A Unix time in a zone.
#[derive(Clone)]
struct Zoned<'a>(i64, &'a UtcOffset);

pub(super) fn named_zone(name: &str) -> Result<UtcOffset, Error> {
    let zone = TimeZone::get(name).map_err(|_| {
        let remedy = "use an IANA name such as Europe/Paris, or install the system's package tzdata";
        Error::new(Code::Invalid, format!("unknown time zone {name:?}; {remedy}"))
    })?;
    Ok(Arc::new(move |at| Timestamp::from_second(at).map_or(0, |at| zone.to_offset(at).seconds())))
}

impl Cron {
    pub fn new(expression: &str, zone: UtcOffset) -> Result<Cron, Error> {
        let refuse = |cause: &str| {
            let (cause, usual) =
                (cause.trim_end_matches('.'), "\"minute hour day month weekday\", or a name like @daily");
            Error::new(Code::Invalid, format!("cron expression {expression:?}: {cause}; expected {usual}"))
        };
        let cron = Cron { pattern: parse(expression).map_err(|error| refuse(&error.to_string()))?, zone };
        match cron.following((clock::wall().0 / 1000) as i64) {
            Some(_) => Ok(cron),
            None => Err(refuse("it matches no date")),
        }
    }

    fn following(&self, at: i64) -> Option<i64> {
        self.pattern.find_next_occurrence(&Zoned(at, &self.zone), false).ok().map(|found| found.0)
    }
}

impl Timetable for Cron {
    fn latest(&self, now: Duration) -> Run {
        let now = now.as_secs() as i64;
        // Only forward searches define the runs, because backward ones differ around a change of the offset.
        let found = self.pattern.find_previous_occurrence(&Zoned(now, &self.zone), true).map_or(0, |found| found.0);
        let starts = [found.min(now) - 1, found - DAY, 0].into_iter();
        let mut due = starts.filter_map(|start| self.following(start)).find(|&due| due <= now).unwrap_or(0);
        while let Some(later) = self.following(due).filter(|&later| later <= now) {
            due = later;
        }
        Run { due: Duration::from_secs(due as u64), number: due as u64 }
    }

    fn after(&self, run: Run) -> Duration {
        self.following(run.due.as_secs() as i64).map_or(Duration::MAX, |due| Duration::from_secs(due as u64))
    }
}

/// Configures croner to read an expression as release 0.1.2 did.
fn parse(expression: &str) -> Result<croner::Cron, CronError> {
    let mut fields = Vec::from_iter(expression.split_whitespace().map(String::from));
    let mut parser = CronParser::builder().year(Year::Disallowed).sloppy_ranges(true);
    let has_seconds = fields.len() == 6;
    if let [.., minute, hour, day, _, weekday] = &mut fields[..] {
        let is_fixed = !has_seconds && !minute.starts_with('*') && !hour.starts_with('*');
        parser = parser
            .fixed_time_rule(if is_fixed { FixedTimeRule::All } else { FixedTimeRule::NoWildcard })
            .dom_and_dow(day.starts_with('*') || weekday.starts_with('*'));
        // An open range of weekdays ends with Sunday as 7.
        let close = |term: &str| match term.split_once('/') {
            Some((first, step)) if !first.contains(['*', '-']) => format!("{first}-7/{step}"),
            _ => term.to_owned(),
        };
        *weekday = Vec::from_iter(weekday.split(',').map(close)).join(",");
    }
    let mut cron = parser.build().parse(&fields.join(" "))?;
    // With seconds, no job has a fixed time of day.
    cron.pattern.seconds.from_wildcard |= has_seconds;
    Ok(cron)
}

impl Zoned<'_> {
    fn local(&self) -> DateTime {
        let shifted = Timestamp::from_second(self.0 + i64::from(self.1(self.0)));
        Offset::UTC.to_datetime(shifted.unwrap_or(Timestamp::MAX))
    }
}

impl CronDateTime for Zoned<'_> {
    fn to_civil(&self) -> CivilDateTime {
        self.local().to_civil()
    }

    fn civil_weekday(&self) -> Weekday {
        self.local().civil_weekday()
    }

    fn resolve_civil(&self, civil: CivilDateTime) -> Result<Resolution<Self>, CronError> {
        let Resolution::Single(local) = DateTime::MIN.resolve_civil(civil)? else { return Err(CronError::InvalidDate) };
        let local = Offset::UTC.to_timestamp(local).map_err(|_| CronError::InvalidDate)?.as_second();
        let zone = self.1;
        // No zone changes its offset twice within two days.
        let [before, after] = [local - DAY, local + DAY].map(|around| {
            let at = local - i64::from(zone(around));
            (at + i64::from(zone(at)) == local).then_some(at)
        });
        Ok(match (before, after) {
            (Some(first), Some(second)) if first < second => {
                Resolution::Ambiguous(Zoned(first, zone), Zoned(second, zone))
            }
            (Some(at), _) | (None, Some(at)) => Resolution::Single(Zoned(at, zone)),
            (None, None) => Resolution::Gap,
        })
    }

    fn checked_add_seconds(&self, seconds: i64) -> Option<Self> {
        Some(Zoned(self.0.checked_add(seconds)?, self.1))
    }

    fn cmp_instant(&self, other: &Self) -> Ordering {
        self.0.cmp(&other.0)
    }
}
