//! Draws figures over the number of hosts, side by side, as SVG.

use std::path::Path;

use plotters::prelude::*;

const PANEL: (u32, u32) = (420, 280);

/// Each panel has a title, and a value for each number of hosts. The axes begin at zero.
pub(crate) fn draw(path: &Path, hosts: &[f64], panels: &[(&str, Vec<f64>)]) -> anyhow::Result<()> {
    let page = SVGBackend::new(path, (PANEL.0 * u32::try_from(panels.len())?, PANEL.1)).into_drawing_area();
    page.fill(&WHITE)?;
    let axis = |values: &[f64]| 0.0..values.iter().copied().fold(1.0, f64::max) * 1.1;
    let whole = |value: &f64| format!("{value:.0}");
    for (area, (title, values)) in page.split_evenly((1, panels.len())).iter().zip(panels) {
        let mut chart = ChartBuilder::on(area)
            .caption(title, ("sans-serif", 18))
            .margin(12)
            .x_label_area_size(40)
            .y_label_area_size(40)
            .build_cartesian_2d(axis(hosts), axis(values))?;
        let mut mesh = chart.configure_mesh();
        mesh.x_labels(6).y_labels(6).max_light_lines(0).label_style(("sans-serif", 14)).x_desc("hosts");
        mesh.x_label_formatter(&whole).y_label_formatter(&whole).draw()?;
        let points = hosts.iter().copied().zip(values.iter().copied());
        chart.draw_series(LineSeries::new(points, BLUE.filled().stroke_width(2)).point_size(3))?;
    }
    Ok(page.present()?)
}
