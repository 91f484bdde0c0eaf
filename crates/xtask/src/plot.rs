//! Draws the figures of benchmarks as SVG bar charts that are readable on light and dark pages.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::report::{Figure, format_number};
use crate::tools::make_dir;
use crate::{Error, Result};

/// The chart and bar that show a figure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plot {
    /// Title of the chart. All its figures must have the same unit.
    chart: String,
    /// Label of the bar. Labels that begin with [`OWN_LABEL_PREFIX`] are highlighted.
    label: String,
    /// Tells bars with the same label apart. May be empty.
    series: String,
}

const OWN_LABEL_PREFIX: &str = "authmesh";

// Lengths in SVG units.
const WIDTH: f64 = 860.0;
const LABEL_WIDTH: f64 = 300.0;
const VALUE_WIDTH: f64 = 110.0;
const TOP_MARGIN: f64 = 62.0;
const BAR_HEIGHT: f64 = 15.0;
/// The vertical space between the bars of two labels.
const GAP: f64 = 9.0;
const BOTTOM_MARGIN: f64 = 28.0;

/// If the values differ by a larger factor than this, a logarithmic scale keeps short bars visible.
const MAX_LINEAR_RATIO: f64 = 30.0;

/// Colours for light and for dark pages. The background is transparent. The classes `o0` and `o1` are for authmesh's
/// bars in even and odd series, and `b0` and `b1` for all other bars.
const STYLE: &str = "\
text{font-family:system-ui,-apple-system,'Segoe UI',sans-serif;font-size:12.5px;fill:#1f2937}\
.title{font-size:15.5px;font-weight:600}.note{font-size:11.5px;fill:#5b6472}.value{font-variant-numeric:tabular-nums}\
.grid{stroke:#d5dae1;stroke-width:1}.b0{fill:#8d99ab}.b1{fill:#bcc5d2}.o0{fill:#0f766e}.o1{fill:#4fb3a9}\
.own{font-weight:600}\
@media (prefers-color-scheme:dark){text{fill:#e5e9f0}.note{fill:#a3adbd}.grid{stroke:#3b4454}\
.b0{fill:#7d8899}.b1{fill:#586273}.o0{fill:#2dd4bf}.o1{fill:#178a7d}}";

/// A chart, with its bars by label and series in the order of measurement.
#[derive(Debug)]
struct Chart<'a> {
    title: &'a str,
    unit: &'a str,
    series: Vec<&'a str>,
    /// Each label with its values, at the indexes of `series`.
    labels: Vec<(&'a str, Vec<Option<f64>>)>,
}

/// Writes every chart to a directory, and returns the files. `machine` describes where the figures were measured.
pub(crate) fn draw(figures: &[Figure], machine: &str, dir: &Path) -> Result<Vec<PathBuf>> {
    make_dir(dir)?;
    let mut files = Vec::new();
    for chart in charts(figures)? {
        let path = dir.join(format!("{}.svg", slug(chart.title)));
        fs::write(&path, chart.svg(machine)).map_err(|e| Error(format!("could not write {}: {e}", path.display())))?;
        files.push(path);
    }
    Ok(files)
}

fn charts(figures: &[Figure]) -> Result<Vec<Chart<'_>>> {
    let mut charts: Vec<Chart<'_>> = Vec::new();
    let plotted_figures = figures
        .iter()
        .filter_map(|figure| Some((figure, figure.plot.as_ref()?)));
    for (figure, plot) in plotted_figures {
        let new_chart = || Chart {
            title: &plot.chart,
            unit: &figure.unit,
            series: Vec::new(),
            labels: Vec::new(),
        };
        let index = find_or_push(&mut charts, |chart| chart.title == plot.chart, new_chart);
        let chart = &mut charts[index];
        if chart.unit != figure.unit {
            return Err(Error(format!(
                "the chart `{}` has figures in {} and in {}: use the same unit for all",
                plot.chart, chart.unit, figure.unit
            )));
        }
        chart.add(&plot.label, &plot.series, figure.value);
    }
    Ok(charts)
}

impl<'a> Chart<'a> {
    fn add(&mut self, label: &'a str, series: &'a str, value: f64) {
        let series = find_or_push(&mut self.series, |name| *name == series, || series);
        let label = find_or_push(&mut self.labels, |(name, _)| *name == label, || (label, Vec::new()));
        let bars = &mut self.labels[label].1;
        bars.resize(bars.len().max(series + 1), None);
        bars[series] = Some(value);
    }

    fn svg(&self, machine: &str) -> String {
        let values = || self.labels.iter().flat_map(|(_, bars)| bars).flatten().copied();
        let scale = Scale::for_values(values());
        let group_height = BAR_HEIGHT * self.series.len() as f64;
        let height = TOP_MARGIN + (group_height + GAP) * self.labels.len() as f64 + BOTTOM_MARGIN;
        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\" height=\"{height}\" \
             role=\"img\" aria-label=\"{title}\">\n<style>{STYLE}</style>\n\
             <text class=\"title\" x=\"12\" y=\"24\">{title}</text>\n<text class=\"note\" x=\"12\" y=\"43\">{note}</text>\n",
            title = escape(self.title),
            note = escape(&self.subtitle(&scale)),
        );
        self.write_legend(&mut svg);
        let axis_bottom = height - BOTTOM_MARGIN;
        for tick in scale.ticks() {
            let x = LABEL_WIDTH + scale.length(tick);
            // Writing to a string cannot fail.
            let _ = writeln!(
                svg,
                "<line class=\"grid\" x1=\"{x:.1}\" y1=\"{:.1}\" x2=\"{x:.1}\" y2=\"{axis_bottom:.1}\"/>\
                 <text class=\"note\" x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{}</text>",
                TOP_MARGIN - 4.0,
                axis_bottom + 16.0,
                format_number(tick)
            );
        }
        for (n, (label, bars)) in self.labels.iter().enumerate() {
            let (label_class, bar_class) = match label.starts_with(OWN_LABEL_PREFIX) {
                true => (" class=\"own\"", 'o'),
                false => ("", 'b'),
            };
            let top = TOP_MARGIN + (group_height + GAP) * n as f64;
            let _ = writeln!(
                svg,
                "<text{label_class} x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>",
                LABEL_WIDTH - 10.0,
                top + group_height / 2.0 + 4.0,
                escape(label)
            );
            for (series, value) in bars.iter().enumerate().filter_map(|(n, value)| Some((n, (*value)?))) {
                let y = top + BAR_HEIGHT * series as f64;
                let length = scale.length(value).max(1.0);
                let _ = writeln!(
                    svg,
                    "<rect class=\"{bar_class}{}\" x=\"{LABEL_WIDTH}\" y=\"{y:.1}\" width=\"{length:.1}\" height=\"{:.1}\" rx=\"2\"/>\
                     <text class=\"value\" x=\"{:.1}\" y=\"{:.1}\">{} {}</text>",
                    series % 2,
                    BAR_HEIGHT - 2.0,
                    LABEL_WIDTH + length + 6.0,
                    y + 11.0,
                    format_number(value),
                    escape(self.unit)
                );
            }
        }
        let _ = writeln!(svg, "<desc>{}</desc>\n</svg>", escape(machine.trim()));
        svg
    }

    fn subtitle(&self, scale: &Scale) -> String {
        let direction = if self.unit.ends_with("/s") || self.unit.starts_with('%') {
            "more is better"
        } else {
            "less is better"
        };
        let scale = if scale.from > 0.0 { ", logarithmic scale" } else { "" };
        format!("{}, {direction}{scale}", self.unit)
    }

    fn write_legend(&self, svg: &mut String) {
        if self.series.len() < 2 {
            return;
        }
        for (n, series) in self.series.iter().enumerate() {
            let x = WIDTH - 110.0 * (self.series.len() - n) as f64;
            let _ = writeln!(
                svg,
                "<rect class=\"o{0}\" x=\"{x}\" y=\"14\" width=\"8\" height=\"12\"/><rect class=\"b{0}\" x=\"{1}\" y=\"14\" \
                 width=\"8\" height=\"12\"/><text class=\"note\" x=\"{2}\" y=\"24\">{3}</text>",
                n % 2,
                x + 9.0,
                x + 22.0,
                escape(series)
            );
        }
    }
}

/// Converts values to lengths: linear from zero, or logarithmic from the power of ten below the smallest value.
#[derive(Debug)]
struct Scale {
    /// The value at the left end. Zero if the scale is linear.
    from: f64,
    /// The value of the longest bar.
    to: f64,
}

impl Scale {
    fn for_values(values: impl Iterator<Item = f64> + Clone) -> Self {
        let max = values.clone().fold(0.0, f64::max);
        let min = values.filter(|value| *value > 0.0).fold(f64::INFINITY, f64::min);
        let is_logarithmic = min.is_finite() && max / min > MAX_LINEAR_RATIO;
        Self {
            from: if is_logarithmic { power_of_ten_below(min) } else { 0.0 },
            to: if max > 0.0 { max } else { 1.0 },
        }
    }

    fn length(&self, value: f64) -> f64 {
        let fraction = if self.from > 0.0 {
            (value / self.from).max(1.0).log10() / (self.to / self.from).log10()
        } else {
            value / self.to
        };
        fraction * (WIDTH - LABEL_WIDTH - VALUE_WIDTH)
    }

    fn ticks(&self) -> Vec<f64> {
        if self.from > 0.0 {
            let mut ticks = vec![self.from];
            while let Some(next) = ticks.last().map(|tick| tick * 10.0).filter(|next| *next <= self.to) {
                ticks.push(next);
            }
            return ticks;
        }
        // At most five steps of 1, 2 or 5 times a power of ten.
        let power = power_of_ten_below(self.to);
        let steps = [0.1, 0.2, 0.5, 1.0, 2.0, 5.0].map(|step| step * power);
        let step = steps
            .into_iter()
            .find(|step| self.to / step <= 5.0)
            .unwrap_or(power * 5.0);
        (0..=5)
            .map(|n| f64::from(n) * step)
            .filter(|tick| *tick <= self.to)
            .collect()
    }
}

fn power_of_ten_below(value: f64) -> f64 {
    10_f64.powf(value.log10().floor())
}

/// Index of the first match. Appends a new element if there is none.
fn find_or_push<T>(items: &mut Vec<T>, predicate: impl Fn(&T) -> bool, make: impl FnOnce() -> T) -> usize {
    items.iter().position(predicate).unwrap_or_else(|| {
        items.push(make());
        items.len() - 1
    })
}

fn slug(title: &str) -> String {
    let words = title
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("-").to_ascii_lowercase()
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {

    use super::*;

    fn figure(name: &str, value: f64, unit: &str, label: &str, series: &str) -> Figure {
        let json = serde_json::json!({"name": name, "value": value, "unit": unit,
            "plot": {"chart": "Hit & miss, 1,000 tokens", "label": label, "series": series}});
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn every_figure_becomes_a_bar_with_its_value() {
        let figures = [
            figure("a", 120.0, "ns", "authmesh", "1 thread"),
            figure("b", 130.0, "ns", "authmesh", "2 threads"),
            figure("c", 900.0, "ns", "by <hand>", "1 thread"),
        ];
        let charts = charts(&figures).unwrap();
        assert_eq!(charts.len(), 1);
        let svg = charts[0].svg("2 cores");
        assert_eq!(svg.matches("<rect class=\"o0\" x=\"300\"").count(), 1, "{svg}");
        assert_eq!(svg.matches("<rect class=\"o1\" x=\"300\"").count(), 1, "{svg}");
        assert_eq!(svg.matches("<rect class=\"b0\" x=\"300\"").count(), 1, "{svg}");
        for text in [
            ">120 ns<",
            ">130 ns<",
            ">900 ns<",
            "by &lt;hand&gt;",
            "Hit &amp; miss",
            "less is better<",
            "2 cores",
        ] {
            assert!(svg.contains(text), "{text} in {svg}");
        }
        assert_eq!(slug(charts[0].title), "hit-miss-1-000-tokens");
    }

    #[test]
    fn longest_bar_fills_the_width_and_short_ones_stay_visible() {
        let width = WIDTH - LABEL_WIDTH - VALUE_WIDTH;
        let linear = Scale::for_values([10.0, 5.0].into_iter());
        assert_eq!((linear.length(10.0), linear.length(5.0)), (width, width / 2.0));
        assert_eq!(linear.ticks(), [0.0, 2.0, 4.0, 6.0, 8.0, 10.0]);
        let far = Scale::for_values([200.0, 25_000.0].into_iter());
        assert_eq!((far.from, far.length(25_000.0)), (100.0, width));
        assert!(far.length(200.0) > width / 20.0);
        assert_eq!(far.ticks(), [100.0, 1_000.0, 10_000.0]);
    }

    #[test]
    fn a_chart_with_two_units_is_refused() {
        let figures = [figure("a", 1.0, "ns", "x", ""), figure("b", 1.0, "us", "y", "")];
        assert!(charts(&figures).unwrap_err().to_string().contains("in ns and in us"));
    }
}
