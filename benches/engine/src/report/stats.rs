//! Medians, spreads and ratios of rows.

use crate::row::Row;

/// Several measurements of the same thing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    /// The median.
    pub median: f64,
    /// The minimum.
    pub least: f64,
    /// The maximum.
    pub most: f64,
}

impl Spread {
    /// The spread of `values`; `None` without values.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Option<Spread> {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let (least, most) = (*values.first()?, *values.last()?);
        let half = values.len() / 2;
        let median = if values.len() % 2 == 1 { values[half] } else { (values[half - 1] + values[half]) / 2.0 };
        Some(Spread { median, least, most })
    }
}

/// Rows with the same measurement, one for each round.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// In the order in which they were written; never empty.
    pub rows: Vec<&'a Row>,
}

impl Group<'_> {
    /// The first row, for what all have in common.
    pub fn head(&self) -> &Row {
        self.rows[0]
    }

    /// The spread of a figure; `None` if no row has it.
    pub fn spread(&self, of: impl Fn(&Row) -> Option<f64>) -> Option<Spread> {
        Spread::of(self.rows.iter().filter_map(|row| of(row)))
    }
}

/// Groups the rows of a part by measurement, in the order of their first rows.
pub fn groups<'a>(rows: &'a [Row], part: &str) -> Vec<Group<'a>> {
    let mut groups: Vec<Group> = Vec::new();
    for row in rows.iter().filter(|row| row.part == part) {
        let same = |group: &&mut Group| {
            let head = group.head();
            (&head.system, &head.variant, head.bytes, head.n) == (&row.system, &row.variant, row.bytes, row.n)
        };
        match groups.iter_mut().find(same) {
            Some(group) => group.rows.push(row),
            None => groups.push(Group { rows: vec![row] }),
        }
    }
    groups
}

/// A ratio of two measurements of the same run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ratio {
    /// The ratio of the medians.
    pub of_medians: f64,
    /// The ratios within each round. If no round has both, the ratio of the medians.
    pub by_round: Spread,
}

/// A figure of `above` divided by that of `below`; `None` if one of them is missing.
pub fn ratio(above: &Group, below: &Group, of: impl Fn(&Row) -> Option<f64>) -> Option<Ratio> {
    let of_medians = above.spread(&of)?.median / below.spread(&of)?.median;
    let rounds = above.rows.iter().filter_map(|upper| {
        let lower = below.rows.iter().find(|lower| lower.round == upper.round)?;
        Some(of(upper)? / of(lower)?)
    });
    let by_round = Spread::of(rounds).unwrap_or(Spread { median: of_medians, least: of_medians, most: of_medians });
    of_medians.is_finite().then_some(Ratio { of_medians, by_round })
}
