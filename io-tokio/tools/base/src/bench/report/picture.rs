//! The report as a self-contained SVG: distribution and percentiles of latencies, and throughput
//! over time, with a line for each kind of operation.

use std::error::Error;

use plotters::coord::Shift;
use plotters::prelude::*;

use super::Report;
use crate::bench::stats::Stats;

const WIDTH: u32 = 900;
const HEIGHT: u32 = 1_050;
const TITLE_HEIGHT: u32 = 40;
const FONT: &str = "sans-serif";
/// Line colours, which also differ in brightness.
const COLOURS: [RGBColor; 3] =
    [RGBColor(21, 101, 192), RGBColor(198, 40, 40), RGBColor(46, 125, 50)];
/// Points of the percentile curve, at 1 - 10^-(n/8), up to five nines.
const CURVE_STEPS: i32 = 40;
/// Steps of the distribution per factor of ten.
const DECADE_STEPS: f64 = 20.0;

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type DrawResult = Result<(), Box<dyn Error>>;
/// The name and the points of a line.
type NamedLine<'a> = (&'a str, Vec<(f64, f64)>);

/// Draws the report and returns the SVG.
pub(in crate::bench) fn draw(report: &Report<'_>) -> Result<String, String> {
    let mut svg = String::new();
    draw_into(&mut svg, report).map_err(|error| format!("cannot draw: {error}"))?;
    Ok(svg)
}

fn draw_into(svg: &mut String, report: &Report<'_>) -> DrawResult {
    let area = SVGBackend::with_string(svg, (WIDTH, HEIGHT)).into_drawing_area();
    area.fill(&WHITE)?;
    let (title, charts) = area.split_vertically(TITLE_HEIGHT);
    let text = format!(
        "quorate bench {}: {} clients, {} connections, {:.1} s",
        report.benchmark, report.load.clients, report.load.connections, report.seconds
    );
    title.draw(&Text::new(text, (16, 12), (FONT, 20)))?;
    let lines = |series: fn(&Stats) -> Vec<(f64, f64)>| -> Vec<NamedLine<'_>> {
        let seen = report.tracks.iter().filter(|(_, stats)| stats.ops() > 0);
        seen.map(|(name, stats)| (*name, series(stats))).collect()
    };
    let panels = charts.split_evenly((3, 1));
    distribution(&panels[0], &lines(percentages))?;
    percentiles(&panels[1], &lines(curve))?;
    throughput(&panels[2], &lines(rates))?;
    area.present()?;
    Ok(())
}

/// Points of the distribution: milliseconds, and the percentage of operations around them.
fn percentages(stats: &Stats) -> Vec<(f64, f64)> {
    let step_of =
        |nanos: u64| (((nanos.max(1) as f64) / 1e6).log10() * DECADE_STEPS).floor() as i64;
    let first = step_of(stats.latency_nanos.min());
    let last = step_of(stats.latency_nanos.max());
    let mut counts = vec![0; (last - first + 1).max(1) as usize];
    for recorded in stats.latency_nanos.iter_recorded() {
        let step = step_of(recorded.value_iterated_to()).clamp(first, last);
        counts[(step - first) as usize] += recorded.count_at_value();
    }
    let percentage = |count: u64| 100.0 * count as f64 / stats.ops() as f64;
    let millis = |at: usize| 10_f64.powf((first + at as i64) as f64 / DECADE_STEPS);
    counts.iter().enumerate().map(|(at, count)| (millis(at), percentage(*count))).collect()
}

/// Points of the percentile curve: the number of nines, and the latency in milliseconds.
fn curve(stats: &Stats) -> Vec<(f64, f64)> {
    let point = |step: i32| {
        let nines = f64::from(step) / 8.0;
        (nines, stats.micros_at(1.0 - 10_f64.powf(-nines)) / 1e3)
    };
    // Percentiles above 1 - 1/operations would repeat the highest latency.
    let nines = (stats.ops() as f64).log10();
    (0..=CURVE_STEPS).map(point).filter(|(at, _)| *at <= nines).collect()
}

/// Points of the throughput: seconds since the start, and operations per second.
fn rates(stats: &Stats) -> Vec<(f64, f64)> {
    let seconds = stats.series.span_seconds() as f64;
    let spans = stats.series.spans().enumerate();
    spans.map(|(at, span)| (at as f64 * seconds, span.count as f64 / seconds)).collect()
}

/// The range of an axis, which is never empty.
fn bounds(lines: &[NamedLine<'_>], of: fn(&(f64, f64)) -> f64) -> (f64, f64) {
    let all = || lines.iter().flat_map(|(_, points)| points.iter().map(of));
    let least = all().fold(f64::INFINITY, f64::min);
    let most = all().fold(0.0, f64::max);
    if least < most { (least, most) } else { (least.min(most), most.max(least.min(1.0)) + 1.0) }
}

/// A chart with a caption, and room for the labels of its axes.
fn frame<'a, 'b>(area: &'a Area<'b>, caption: &str) -> ChartBuilder<'a, 'static, SVGBackend<'b>> {
    let mut chart = ChartBuilder::on(area);
    chart.caption(caption, (FONT, 16)).margin(12).x_label_area_size(34).y_label_area_size(60);
    chart
}

fn distribution(area: &Area<'_>, lines: &[NamedLine<'_>]) -> DrawResult {
    let (least, most) = bounds(lines, |&(x, _)| x);
    let (_, percentage_max) = bounds(lines, |&(_, y)| y);
    let mut chart = frame(area, "latency: share of operations, %")
        .build_cartesian_2d((least..most * 1.05).log_scale(), 0.0..percentage_max * 1.1)?;
    chart
        .configure_mesh()
        .light_line_style(WHITE)
        .x_desc("milliseconds")
        .x_label_formatter(&millis)
        .draw()?;
    for ((name, points), colour) in lines.iter().zip(COLOURS) {
        let filled = AreaSeries::new(points.iter().copied(), 0.0, colour.mix(0.2));
        chart
            .draw_series(filled.border_style(colour.stroke_width(2)))?
            .label(*name)
            .legend(move |at| marker(at, colour));
    }
    chart.configure_series_labels().background_style(WHITE.mix(0.8)).draw()?;
    Ok(())
}

fn percentiles(area: &Area<'_>, lines: &[NamedLine<'_>]) -> DrawResult {
    let (_, nines) = bounds(lines, |&(x, _)| x);
    let (least, most) = bounds(lines, |&(_, y)| y);
    let least = least.max(most / 1e6).max(1e-6);
    let mut chart = frame(area, "latency: milliseconds within which a share of operations ended")
        .build_cartesian_2d(0.0..nines, (least * 0.9..most * 1.1).log_scale())?;
    chart
        .configure_mesh()
        .light_line_style(WHITE)
        .x_labels(6)
        .x_label_formatter(&|nines| percent(*nines))
        .y_label_formatter(&millis)
        .draw()?;
    for ((name, points), colour) in lines.iter().zip(COLOURS) {
        let line = LineSeries::new(points.iter().copied(), colour.stroke_width(2));
        chart.draw_series(line)?.label(*name).legend(move |at| marker(at, colour));
    }
    Ok(())
}

fn throughput(area: &Area<'_>, lines: &[NamedLine<'_>]) -> DrawResult {
    let (_, seconds) = bounds(lines, |&(x, _)| x);
    let (_, most) = bounds(lines, |&(_, y)| y);
    let mut chart =
        frame(area, "operations per second").build_cartesian_2d(0.0..seconds, 0.0..most * 1.1)?;
    chart.configure_mesh().light_line_style(WHITE).x_desc("seconds").draw()?;
    for ((_, points), colour) in lines.iter().zip(COLOURS) {
        chart.draw_series(LineSeries::new(points.iter().copied(), colour.stroke_width(2)))?;
    }
    Ok(())
}

fn marker((x, y): (i32, i32), colour: RGBColor) -> PathElement<(i32, i32)> {
    PathElement::new([(x, y), (x + 16, y)], colour.stroke_width(3))
}

fn millis(millis: &f64) -> String {
    if *millis < 1.0 { format!("{millis:.3}") } else { format!("{millis:.0}") }
}

/// `0%`, `90%`, `99.9%`.
fn percent(nines: f64) -> String {
    let digits = (nines.round() as usize).saturating_sub(2);
    format!("{:.digits$}%", 100.0 - 100.0 * 10_f64.powf(-nines))
}
