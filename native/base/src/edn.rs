//! Writes the EDN text that hosts read.

use std::fmt::{Display, Write};

/// Writes EDN maps with keyword keys.
#[derive(Default)]
pub struct Edn(String);

impl Edn {
    /// An open map.
    pub fn map() -> Edn {
        Edn("{".into())
    }

    /// `:key value`, where the value already is EDN.
    pub fn raw(mut self, key: &str, value: impl Display) -> Edn {
        if self.0.len() > 1 {
            self.0.push(' ');
        }
        // Writing to a String cannot fail.
        let _ = write!(self.0, ":{key} {value}");
        self
    }

    /// `:key "text"`.
    pub fn text(self, key: &str, value: &str) -> Edn {
        let quoted = quote(value);
        self.raw(key, quoted)
    }

    /// `:key "text"` or `:key nil`.
    pub fn text_or_nil(self, key: &str, value: Option<&str>) -> Edn {
        match value {
            Some(value) => self.text(key, value),
            None => self.raw(key, "nil"),
        }
    }

    /// `:key number` or `:key nil`.
    pub fn number_or_nil(self, key: &str, value: Option<u64>) -> Edn {
        match value {
            Some(value) => self.raw(key, value),
            None => self.raw(key, "nil"),
        }
    }

    /// `:key true`, or nothing.
    pub fn flag(self, key: &str, set: bool) -> Edn {
        if set { self.raw(key, true) } else { self }
    }

    /// `:key :name`.
    pub fn keyword(self, key: &str, name: impl Display) -> Edn {
        self.raw(key, format_args!(":{name}"))
    }

    /// `:key ["text" ..]`.
    pub fn texts(self, key: &str, values: &[impl AsRef<str>]) -> Edn {
        self.raw(key, vector(values.iter().map(|value| quote(value.as_ref()))))
    }

    /// `:key [{..} ..]`.
    pub fn maps(self, key: &str, maps: impl IntoIterator<Item = Edn>) -> Edn {
        self.raw(key, vector(maps.into_iter().map(Edn::end)))
    }

    /// `:key {..}` or `:key nil`.
    pub fn map_or_nil(self, key: &str, map: Option<Edn>) -> Edn {
        self.raw(key, map.map_or_else(|| "nil".into(), Edn::end))
    }

    /// What `add` adds, if there is a `value`.
    pub fn with<T>(self, value: Option<T>, add: impl FnOnce(Edn, T) -> Edn) -> Edn {
        match value {
            Some(value) => add(self, value),
            None => self,
        }
    }

    /// What `add` adds, if the `condition` holds.
    pub fn when(self, condition: bool, add: impl FnOnce(Edn) -> Edn) -> Edn {
        if condition { add(self) } else { self }
    }

    /// The closed map.
    pub fn end(mut self) -> String {
        self.0.push('}');
        self.0
    }
}

/// Text as an EDN string. EDN knows `\t \r \n \\ \"`; other characters stand for themselves.
pub fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for character in text.chars() {
        match character {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            other => quoted.push(other),
        }
    }
    quoted.push('"');
    quoted
}

/// `items`, which already are EDN, as a vector.
pub fn vector(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", items.into_iter().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_quoted_so_that_edn_reads_it_back() {
        assert_eq!(quote("a\"b\\c\nd"), r#""a\"b\\c\nd""#);
        assert_eq!(Edn::map().text("a", "b").raw("c", 1).text_or_nil("d", None).end(), r#"{:a "b" :c 1 :d nil}"#);
    }
}
