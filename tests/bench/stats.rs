//! Percentiles and growth rates.

/// With fewer sizes, an exponent is not reliable.
const SIZES_FOR_AN_EXPONENT: usize = 4;

/// The smallest value that is at least as large as this share of all values (nearest rank). NaN if there are none.
pub(crate) fn percentile(values: &[f64], share: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.max(1) - 1).copied().unwrap_or(f64::NAN)
}

pub(crate) fn median(values: &[f64]) -> f64 {
    let negated = Vec::from_iter(values.iter().map(|value| -value));
    // With an even count, these are the two values in the middle.
    percentile(values, 0.5).midpoint(-percentile(&negated, 0.5))
}

/// The `b` of the best fit for `y = a·x^b`: the slope of the least-squares line through the logarithms. `None` if there
/// are fewer than four different sizes, or if a value has no logarithm.
pub(crate) fn exponent(points: impl IntoIterator<Item = (f64, f64)>) -> Option<f64> {
    let logs: Vec<(f64, f64)> = points.into_iter().map(|(x, y)| (x.ln(), y.ln())).collect();
    let mut sizes: Vec<f64> = logs.iter().map(|(x, _)| *x).collect();
    sizes.sort_by(f64::total_cmp);
    sizes.dedup();
    if sizes.len() < SIZES_FOR_AN_EXPONENT || logs.iter().any(|(x, y)| !x.is_finite() || !y.is_finite()) {
        return None;
    }
    let mean = |of: fn(&(f64, f64)) -> f64| logs.iter().map(of).sum::<f64>() / logs.len() as f64;
    let (x_mean, y_mean) = (mean(|p| p.0), mean(|p| p.1));
    let products: f64 = logs.iter().map(|(x, y)| (x - x_mean) * (y - y_mean)).sum();
    let squares: f64 = logs.iter().map(|(x, _)| (x - x_mean).powi(2)).sum();
    Some(products / squares)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_a_value_that_was_measured() {
        let hundred: Vec<f64> = (1..=100).rev().map(f64::from).collect();
        assert_eq!([0.0, 0.01, 0.5, 0.99, 1.0].map(|share| percentile(&hundred, share)), [1.0, 1.0, 50.0, 99.0, 100.0]);
        assert_eq!(percentile(&[7.0], 0.99), 7.0);
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0]), 2.5);
        assert!(median(&[]).is_nan());
    }

    #[test]
    fn the_exponent_of_a_power_is_found_whatever_its_factor() {
        for (factor, power) in [(1.0, 0.0), (3.0, 1.0), (0.01, 1.56), (5.0, 2.0), (2.0, -1.0)] {
            let points = [100.0, 200.0, 400.0, 800.0].map(|x: f64| (x, factor * x.powf(power)));
            let found = exponent(points).unwrap();
            assert!((found - power).abs() < 1e-9, "{factor} {power}: {found}");
        }
    }

    #[test]
    fn noise_moves_the_exponent_a_little() {
        let points = [(100.0, 11.0), (200.0, 19.0), (400.0, 42.0), (800.0, 78.0)];
        assert!((exponent(points).unwrap() - 1.0).abs() < 0.1);
    }

    #[test]
    fn too_few_sizes_or_a_zero_have_no_exponent() {
        let three = [(1.0, 1.0), (2.0, 2.0), (4.0, 4.0)];
        assert_eq!(exponent(three), None);
        assert_eq!(exponent(three.into_iter().chain([(4.0, 5.0)])), None);
        assert_eq!(exponent(three.into_iter().chain([(8.0, 0.0)])), None);
        assert!(exponent(three.into_iter().chain([(8.0, 8.0)])).is_some());
    }
}
