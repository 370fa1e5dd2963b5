//! The figures of each run, their medians, and the ratios between the sides.

use serde_json::{Map, Value};

use crate::Run;
use crate::stats::{median, round};

/// A ratio's name, and the sides that are its numerator and its denominator.
pub type Ratio = (&'static str, &'static str, &'static str);

/// Named values that one run measured.
pub type Figures = Vec<(String, f64)>;

/// The runs of one row.
#[derive(Default)]
pub struct Runs(Vec<(&'static str, Figures)>);

impl Runs {
    /// Records a run.
    pub fn add(&mut self, side: &'static str, figures: Figures) {
        self.0.push((side, figures));
    }

    /// Prints a run and records it.
    pub fn report(&mut self, run: Run, row: &str, side: &'static str, figures: Figures) {
        let values = figures.iter();
        let values = values.map(|(name, value)| format!(" {name}={}", round(*value)));
        let values: String = values.collect();
        run.say(format!("{row}, {side}:{values}"));
        self.add(side, figures);
    }

    /// Returns each side's medians, and the ratios of those medians.
    pub fn summary(&self, ratios: &[Ratio]) -> Value {
        let mut summary = Value::Object(Map::new());
        for (side, figures) in &self.0 {
            for (name, _) in figures {
                summary[*side][name] = self.median(side, name).map(round).into();
                for &(ratio, ours, baseline) in ratios {
                    let both = self.median(ours, name).zip(self.median(baseline, name));
                    if let Some((ours, baseline)) = both {
                        summary[ratio][name] = round(ours / baseline).into();
                    }
                }
            }
        }
        summary
    }

    fn median(&self, side: &str, name: &str) -> Option<f64> {
        let runs = self.0.iter().filter(|(of, _)| *of == side);
        let figures = runs.flat_map(|(_, figures)| figures);
        let named = figures.filter(|(known, _)| known == name);
        let values: Vec<f64> = named.map(|(_, value)| *value).collect();
        (!values.is_empty()).then(|| median(&values))
    }
}
