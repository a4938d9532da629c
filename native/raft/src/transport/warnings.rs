//! Limits warnings that anybody on the network can provoke, so that they do not fill the log.

use quorate_base::runtime::repetitions::Repetitions;

/// Writes the same warning at most once a minute, with the number of suppressed ones, and only a few different ones.
#[derive(Debug, Default)]
pub struct Warnings(Repetitions);

impl Warnings {
    pub fn new() -> Warnings {
        Warnings::default()
    }

    /// Logs `message`, or counts it as suppressed.
    pub fn warn(&self, message: impl std::fmt::Display) {
        let message = message.to_string();
        if let Some(line) = self.0.line_about("transport", &without_ports(&message), message) {
            tracing::warn!("{line}");
        }
    }
}

/// A client that reconnects has another port, but the warning is the same.
fn without_ports(message: &str) -> String {
    let mut parts = message.split(':');
    let first = parts.next().unwrap_or_default().to_string();
    parts.fold(first, |text, part| text + ":" + part.trim_start_matches(|digit: char| digit.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_comes_again_from_another_port_is_no_news() {
        let refused =
            |port| without_ports(&format!("10.0.0.7:{port} was refused. Node \"n1\" is of another cluster: 2f."));
        assert_eq!(refused(50_001), refused(62_417));
        assert_ne!(refused(50_001), refused(50_001).replace("n1", "n2"));
    }
}
