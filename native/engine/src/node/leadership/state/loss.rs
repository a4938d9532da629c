//! The voters that are missing while a node knows no leader with a majority.

use tokio::time::Instant;

/// A period without acknowledgements: since when, and which voters are silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Since when this node knows no leader with a majority.
    pub since: Instant,
    /// Voters that do not answer, with the time when they last did, or were first asked.
    pub silent: Vec<(String, Instant)>,
    /// How many of them are missing for a majority; 0 if a majority answers but has not elected a leader.
    pub lacking: usize,
}

impl Loss {
    /// Whether only an election is missing.
    pub fn majority_answers(&self) -> bool {
        self.lacking == 0
    }

    /// For the status.
    pub fn sentence(&self) -> String {
        if self.majority_answers() {
            let seconds = self.since.elapsed().as_secs();
            return format!(
                "No leader was elected for {seconds} s, though a majority answers. Nothing is acknowledged until \
                 one is elected."
            );
        }
        let silent = self.silent.iter().map(|(who, since)| format!("{who} for {} s", since.elapsed().as_secs()));
        let silent = silent.collect::<Vec<_>>().join(", ");
        format!("No majority answers: no reply from {silent}. Nothing is acknowledged until {}.", self.until())
    }

    /// What is missing, in words that stay the same as long as the same servers are silent.
    pub fn missing(&self) -> String {
        match self.silent.as_slice() {
            _ if self.majority_answers() => "no leader was elected, though a majority answers".into(),
            [(one, _)] => format!("{one} does not answer"),
            [others @ .., (last, _)] => {
                let others = others.iter().map(|(who, _)| who.as_str()).collect::<Vec<_>>().join(", ");
                format!("{others} and {last} do not answer")
            }
            [] => "no other server answers".into(),
        }
    }

    /// What must happen first, in words: "it is back", "one of them is back".
    pub fn until(&self) -> String {
        match (self.lacking, self.silent.len()) {
            (0, _) => "one is elected".into(),
            (_, 1) => "it is back".into(),
            (1, _) => "one of them is back".into(),
            (lacking, silent) if lacking >= silent => "they are back".into(),
            (lacking, _) => format!("{lacking} of them are back"),
        }
    }
}
