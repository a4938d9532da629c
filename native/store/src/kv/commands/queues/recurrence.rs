//! When a recurring job ticks.
//!
//! ```text
//! recurrence := 1 u8 · every_ms u64 · anchor_epoch_ms u64
//!             | 2 u8 · minutes u64 · hours u32 · days u32 · months u16 · weekdays u8 · either u8 ·
//!               offset_seconds i32 · n u16 · (epoch_seconds i64 · offset_seconds i32)* · description bytes
//!             | 3 u8 · the fields of 2 · seconds u64 · from_end u32 · nearest u32 · nth u64 · interval u8
//! ```
//!
//! The second form is a cron expression as bit sets; weekday 0 is Sunday. It carries its time zone's transitions, so
//! that members with different time zone databases compute the same ticks. The third form adds what Spring's
//! syntax can express, at the end, where clients of 0.4.0 ignore it.

use bytes::Bytes;
use chrono::{DateTime, Datelike, NaiveDate};
use quorate_base::codec::Reader;
use quorate_base::error::Failure;
use quorate_base::limits::CRON_TRANSITIONS_MAX;

use crate::kv::op::Schedule;

const INTERVAL_MIN_MS: u64 = 1_000;
const DAY_MINUTES: i64 = 24 * 60;
const DAY_SECONDS: i64 = DAY_MINUTES * 60;
/// 29 February falls on a given weekday at least every 40 years.
const HORIZON_SECONDS: i64 = 41 * 366 * DAY_SECONDS;
const ALL_HOURS: u64 = (1 << 24) - 1;
const ALL_MINUTES: u64 = (1 << 60) - 1;

/// When a schedule ticks.
pub enum Recurrence {
    /// At a fixed rate.
    Interval {
        /// The time between ticks.
        every_ms: u64,
        /// The first tick, in epoch milliseconds.
        anchor_ms: u64,
    },
    /// By the calendar.
    Cron(Cron),
}

pub struct Cron {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// A date matches by its day or its weekday, instead of both.
    either: bool,
    /// From when (in epoch seconds) each UTC offset applies, in ascending order.
    offsets: Vec<(i64, i64)>,
    extension: Extension,
}

/// What a six-field expression adds. Its days and weekdays match besides those of the [`Cron`].
#[derive(Clone, Copy)]
struct Extension {
    seconds: u64,
    /// Bit n is `L-n`, that many days before the last of the month.
    from_end: u64,
    /// Bit n is `nW`, the working day nearest to day n. Bit 0 is `LW`, the last one of the month.
    nearest: u64,
    /// Bit 8 w + n is `w#n`, the nth weekday w of the month. With n = 0 it is `wL`, the last one.
    nth: u64,
    /// It ticks at intervals, and so also in an hour that is repeated.
    interval: bool,
}

impl Extension {
    const NONE: Extension = Extension { seconds: 1, from_end: 0, nearest: 0, nth: 0, interval: false };

    fn decode(reader: &mut Reader) -> Result<Extension, Failure> {
        let seconds = reader.u64()? & ALL_MINUTES;
        let from_end = reader.u32()?.into();
        let nearest = reader.u32()?.into();
        if seconds == 0 {
            return Err(Failure::invalid("The schedule's time of day is invalid."));
        }
        Ok(Extension { seconds, from_end, nearest, nth: reader.u64()?, interval: reader.u8()? != 0 })
    }

    fn has_day(self, date: NaiveDate) -> bool {
        let day = date.day();
        let left = days_left(date);
        let is_nearest = match date.weekday().num_days_from_monday() {
            // A Saturday that begins a month is not moved into the month before.
            0 => has(self.nearest, day) || day > 1 && has(self.nearest, day - 1) || day == 3 && has(self.nearest, 1),
            1..=3 => has(self.nearest, day),
            4 => has(self.nearest, day) || left > 0 && has(self.nearest, day + 1) || left <= 2 && has(self.nearest, 0),
            _ => return has(self.from_end, left),
        };
        is_nearest || left == 0 && has(self.nearest, 0) || has(self.from_end, left)
    }

    fn has_weekday(self, date: NaiveDate) -> bool {
        let last = 8 * date.weekday().num_days_from_sunday();
        has(self.nth, last + date.day().div_ceil(7)) || days_left(date) < 7 && has(self.nth, last)
    }
}

fn days_left(date: NaiveDate) -> u32 {
    u32::from(date.num_days_in_month()) - date.day()
}

impl Recurrence {
    /// Fails with `Invalid` on malformed input.
    pub fn decode(encoded: Bytes) -> Result<Recurrence, Failure> {
        let mut reader = Reader::new(encoded);
        let recurrence = match reader.u8()? {
            1 => match (reader.u64()?, reader.u64()?) {
                (every_ms @ INTERVAL_MIN_MS.., anchor_ms) => Recurrence::Interval { every_ms, anchor_ms },
                _ => return Err(Failure::invalid("A schedule's interval must be at least one second.")),
            },
            2 => Recurrence::Cron(Cron::decode(&mut reader)?),
            Schedule::SIX_FIELDS => {
                let cron = Cron::decode(&mut reader)?;
                Recurrence::Cron(Cron { extension: Extension::decode(&mut reader)?, ..cron })
            }
            other => return Err(Failure::invalid(format!("There is no kind of schedule {other}."))),
        };
        reader.end()?;
        Ok(recurrence)
    }

    /// The first tick after `epoch_ms`, if there is one.
    pub fn after(&self, epoch_ms: u64) -> Option<u64> {
        let tick = match self {
            Recurrence::Interval { every_ms, anchor_ms } => match epoch_ms.checked_sub(*anchor_ms) {
                Some(elapsed) => (epoch_ms - elapsed % every_ms).checked_add(*every_ms)?,
                None => *anchor_ms,
            },
            Recurrence::Cron(cron) => u64::try_from(cron.first_from((epoch_ms / 1000) as i64 + 1)?).ok()? * 1000,
        };
        i64::try_from(tick).is_ok().then_some(tick)
    }
}

impl Cron {
    fn decode(reader: &mut Reader) -> Result<Cron, Failure> {
        let minutes = reader.u64()? & ALL_MINUTES;
        let hours = u64::from(reader.u32()?) & ALL_HOURS;
        let days = reader.u32()?.into();
        let months = reader.u16()?.into();
        let weekdays = reader.u8()?.into();
        let either = reader.u8()? != 0;
        let mut offsets = vec![(i64::MIN, i64::from(reader.u32()? as i32))];
        let transitions = reader.u16()?;
        for _ in 0..transitions {
            offsets.push((reader.i64()?, i64::from(reader.u32()? as i32)));
        }
        let _description = reader.bytes()?;
        let valid_zone = offsets.is_sorted() && offsets.iter().all(|(_, offset)| offset.abs() <= DAY_SECONDS);
        if transitions > CRON_TRANSITIONS_MAX || !valid_zone || minutes == 0 || hours == 0 {
            return Err(Failure::invalid("The schedule's time of day or time zone is invalid."));
        }
        Ok(Cron { minutes, hours, days, months, weekdays, either, offsets, extension: Extension::NONE })
    }

    /// The first tick at or after `from`, in epoch seconds.
    fn first_from(&self, from: i64) -> Option<i64> {
        let horizon = from + HORIZON_SECONDS;
        (0..self.offsets.len()).find_map(|at| {
            let (start, offset) = self.offsets[at];
            let end = self.offsets.get(at + 1).map_or(horizon, |next| next.0.min(horizon));
            if end <= from.max(start) {
                return None;
            }
            // Local time continues where the previous offset left off: times that a transition skips tick at the
            // transition, and repeated times tick once. An hourly schedule just follows the clock.
            let previous = match self.offsets[at.saturating_sub(1)].1 {
                _ if self.hours == ALL_HOURS => offset,
                previous if self.extension.interval => previous.min(offset),
                previous => previous,
            };
            let resumed = start.saturating_add(previous);
            let local = if from <= start { resumed } else { resumed.max(from + offset) };
            Some((self.first_local(local, end + offset)? - offset).max(start))
        })
    }

    /// The first match in `from..to`, in seconds of local time.
    fn first_local(&self, from: i64, to: i64) -> Option<i64> {
        let days = from.div_euclid(DAY_SECONDS)..=to.div_euclid(DAY_SECONDS);
        let times = (0..DAY_MINUTES).filter(|minute| has(self.hours, minute / 60) && has(self.minutes, minute % 60));
        days.filter(|day| self.matches(*day))
            .flat_map(|day| times.clone().map(move |minute| day * DAY_SECONDS + minute * 60))
            .filter(|minute| minute + 60 > from)
            .flat_map(|minute| (0..60).filter(|second| has(self.extension.seconds, *second)).map(move |s| minute + s))
            .find(|time| *time >= from)
            .filter(|time| *time < to)
    }

    fn matches(&self, epoch_day: i64) -> bool {
        let Some(date) = DateTime::from_timestamp(epoch_day * DAY_SECONDS, 0) else { return false };
        let date = date.date_naive();
        let extension = self.extension;
        let day = has(self.days, date.day()) || extension.has_day(date);
        let weekday = has(self.weekdays, date.weekday().num_days_from_sunday()) || extension.has_weekday(date);
        has(self.months, date.month()) && if self.either { day || weekday } else { day && weekday }
    }
}

fn has(set: u64, bit: impl Into<i64>) -> bool {
    (set >> bit.into()) & 1 == 1
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn at(text: &str) -> i64 {
        DateTime::parse_from_rfc3339(&format!("{text}:00Z")).unwrap().timestamp()
    }

    /// Half past the given hours in Berlin, in 2027.
    fn berlin(hours: u64) -> Cron {
        let offsets = vec![(i64::MIN, 3600), (at("2027-03-28T01:00"), 7200), (at("2027-10-31T01:00"), 3600)];
        let extension = Extension::NONE;
        Cron { minutes: 1 << 30, hours, days: !0, months: !0, weekdays: !0, either: false, offsets, extension }
    }

    fn assert_ticks(cron: &Cron, ticks: &[&str]) {
        for pair in ticks.windows(2) {
            assert_eq!(cron.first_from(at(pair[0]) + 1), Some(at(pair[1])), "after {}", pair[0]);
            assert_eq!(cron.first_from(at(pair[1])), Some(at(pair[1])));
        }
    }

    #[test]
    fn a_daily_job_ticks_once_when_its_time_is_skipped_or_repeated() {
        assert_ticks(&berlin(1 << 2), &["2027-03-27T01:30", "2027-03-28T01:00", "2027-03-29T00:30"]);
        assert_ticks(&berlin(1 << 2), &["2027-10-30T00:30", "2027-10-31T00:30", "2027-11-01T01:30"]);
        assert_ticks(&berlin(1 << 2), &["2027-10-31T01:10", "2027-11-01T01:30"]);
    }

    #[test]
    fn an_hourly_job_keeps_its_interval_across_transitions() {
        assert_ticks(&berlin(ALL_HOURS), &["2027-03-28T00:30", "2027-03-28T01:30", "2027-03-28T02:30"]);
        assert_ticks(&berlin(ALL_HOURS), &["2027-10-31T00:30", "2027-10-31T01:30", "2027-10-31T02:30"]);
    }

    #[test]
    fn an_interval_keeps_ticking_in_the_repeated_hour() {
        let cron = Cron { extension: Extension { interval: true, ..Extension::NONE }, ..berlin(0b1110) };
        assert_ticks(&cron, &["2027-10-30T23:30", "2027-10-31T00:30", "2027-10-31T01:30", "2027-10-31T02:30"]);
        assert_ticks(&cron, &["2027-03-28T00:30", "2027-03-28T01:00", "2027-03-28T01:30"]);
    }

    #[test]
    fn the_nearest_working_day_stays_in_its_month_and_needs_the_day_to_exist() {
        let nearest = |day: u32| {
            let extension = Extension { nearest: 1 << day, ..Extension::NONE };
            Cron { days: 0, offsets: vec![(i64::MIN, 0)], extension, ..berlin(1) }
        };
        // In 2027, 31 January is a Sunday, 30 April a Friday and 1 May a Saturday.
        assert_ticks(&nearest(31), &["2026-12-31T00:30", "2027-03-31T00:30", "2027-05-31T00:30"]);
        assert_ticks(&nearest(1), &["2027-04-01T00:30", "2027-05-03T00:30", "2027-06-01T00:30"]);
        assert_ticks(&nearest(0), &["2027-01-29T00:30", "2027-02-26T00:30", "2027-03-31T00:30", "2027-04-30T00:30"]);
    }

    #[test]
    fn rare_dates_are_found_and_impossible_ones_are_not() {
        let february = |day: u32| Cron { days: 1 << day, months: 1 << 2, ..berlin(1 << 2) };
        assert_ticks(&february(29), &["2027-01-01T00:00", "2028-02-29T01:30", "2032-02-29T01:30"]);
        assert_eq!(february(30).first_from(at("2027-01-01T00:00")), None);
        assert_eq!(Recurrence::Cron(berlin(1)).after(u64::MAX), None);
    }

    #[test]
    fn an_interval_ticks_at_multiples_from_its_anchor() {
        let interval = Recurrence::Interval { every_ms: 1000, anchor_ms: 5500 };
        let ticks = [0, 5499, 5500, 9000, u64::MAX].map(|now| interval.after(now));
        assert_eq!(ticks, [Some(5500), Some(5500), Some(6500), Some(9500), None]);
    }
}
