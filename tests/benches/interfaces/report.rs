//! Turns the samples into a table and into figures.

use authmesh_test_support::bench::Figure;

use crate::features::{Feature, Interface, Size};

/// To Redis, and to the database.
const MAX_ROUND_TRIPS_PER_ITEM: f64 = 0.5;
/// With fewer items, the fixed round trips of a call hide those of its items.
const MIN_BULK_ITEMS: usize = 100;

pub(crate) struct Sample {
    pub(crate) size: usize,
    pub(crate) millis: f64,
    pub(crate) redis_trips: f64,
    pub(crate) database_trips: f64,
}

pub(crate) struct Row {
    pub(crate) feature: &'static Feature,
    pub(crate) interface: Interface,
    /// The smallest input first.
    pub(crate) samples: Vec<Sample>,
}

impl Row {
    fn largest(&self) -> &Sample {
        self.samples.last().unwrap()
    }
}

pub(crate) fn print_table(near: &[Row], far: &[Row]) {
    let heading = "|   size  loopback ms  2 ms away  Redis  database ";
    println!("{:<32}{:<10}{heading}{heading}", "feature", "interface");
    for (near, far) in near.iter().zip(far) {
        print!("{:<32}{:<10}", far.feature.name, format!("{:?}", far.interface));
        for (near, far) in near.samples.iter().zip(&far.samples) {
            let Sample {
                size,
                millis,
                redis_trips,
                database_trips,
            } = far;
            print!(
                "| {size:>6} {:>12.3} {millis:>10.3} {redis_trips:>6} {database_trips:>9} ",
                near.millis
            );
        }
        println!();
    }
}

pub(crate) fn build_figures(rows: &[Row]) -> Vec<Figure> {
    let mut figures = Vec::new();
    for rows in rows.chunk_by(|a, b| a.feature.name == b.feature.name) {
        let fastest = rows.iter().map(|row| row.largest().millis).fold(f64::MAX, f64::min);
        for row in rows {
            let name = format!("{}, {:?}", row.feature.name, row.interface);
            let (small, large) = (&row.samples[0], row.largest());
            figures.push(Figure::new(&name, large.millis, "ms").beside("fastest interface", fastest));
            if matches!(row.feature.size, Size::Items(_)) && large.size >= MIN_BULK_ITEMS {
                let per_item = |value: f64, sample: &Sample| value / sample.size as f64;
                let time = Figure::new(
                    format!("{name}: time per item"),
                    per_item(large.millis * 1e3, large),
                    "µs",
                );
                figures.push(
                    time.beside("small input", per_item(small.millis * 1e3, small))
                        .at_most_times(1.0),
                );
                let trips = per_item(large.redis_trips.max(large.database_trips), large);
                figures.push(
                    Figure::new(format!("{name}: round trips"), trips, "per item").at_most(MAX_ROUND_TRIPS_PER_ITEM),
                );
            }
        }
    }
    figures
}
