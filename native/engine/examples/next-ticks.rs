//! Computes the ticks of schedules from any starting time, for `quorate.spring-cron-test`.
//!
//! Each line of the input has a recurrence in hexadecimal, followed by times in epoch milliseconds. Each line of the
//! output has the first tick after each of those times, or `-` if there is none.

use std::error::Error;

use quorate_engine::kv::Recurrence;

fn main() -> Result<(), Box<dyn Error>> {
    for line in std::io::stdin().lines() {
        println!("{}", ticks(&line?)?.join(" "));
    }
    Ok(())
}

fn ticks(line: &str) -> Result<Vec<String>, Box<dyn Error>> {
    let mut words = line.split(' ');
    let mut encoded = Vec::new();
    for digits in words.next().unwrap_or_default().as_bytes().chunks(2) {
        encoded.push(u8::from_str_radix(str::from_utf8(digits)?, 16)?);
    }
    let recurrence = Recurrence::decode(encoded.into())?;
    words.map(|time| Ok(recurrence.after(time.parse()?).map_or("-".into(), |tick| tick.to_string()))).collect()
}
