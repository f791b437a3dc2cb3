//! How a spec says that `compose stop` has stopped its service.

use super::{Constraint, Mode, ServiceSpec};
use crate::setting::{LAST_TASKS, STOPPED};

/// The scale of a stopped global service.
const GLOBAL: &str = "global";
/// A global service has no number of replicas, so it stops by a constraint that no host meets.
const NO_HOST: &str = "node.labels.shoal-stopped==true";

impl<N> ServiceSpec<N> {
    /// A service that was scaled up since its stop still has the label, but does not count.
    pub fn is_stopped(&self) -> bool {
        STOPPED.is_set(&self.labels)
            && match self.mode {
                Mode::Replicated { replicas } => replicas == 0,
                Mode::Global => self.placement.constraints.contains(&no_host()),
            }
    }

    /// Changes the spec so that the service has no tasks. Its slots keep their data.
    pub fn stop(&mut self) {
        if !self.is_stopped() && self.mode != (Mode::Replicated { replicas: 0 }) {
            self.note_stop();
        }
    }

    /// Undoes [`Self::stop`]. A service that was scaled since keeps its replicas.
    pub fn start(&mut self) {
        LAST_TASKS.clear(&mut self.labels);
        let before = STOPPED.take(&mut self.labels).and_then(|replicas| replicas.parse().ok());
        if let (Mode::Replicated { replicas: replicas @ 0 }, Some(before)) = (&mut self.mode, before) {
            *replicas = before;
        }
        self.placement.constraints.retain(|it| *it != no_host());
    }

    /// Stops this spec if `present` is stopped. A start then gives this spec with its own number of replicas.
    pub fn keep_stop_of(&mut self, present: &Self) {
        if present.is_stopped() && !self.is_stopped() {
            self.note_stop();
            LAST_TASKS.copy(&present.labels, &mut self.labels);
        }
    }

    /// Takes the scale of an earlier spec, and with it what a start would have brought back then.
    pub fn scale_like(&mut self, earlier: &Self) {
        self.mode = earlier.mode;
        STOPPED.get(&earlier.labels).into_iter().for_each(|scale| STOPPED.set(&mut self.labels, scale.clone()));
    }

    fn note_stop(&mut self) {
        let before = match &mut self.mode {
            Mode::Replicated { replicas } => std::mem::take(replicas).to_string(),
            Mode::Global => {
                self.placement.constraints.push(no_host());
                GLOBAL.to_owned()
            }
        };
        STOPPED.set(&mut self.labels, before);
    }
}

fn no_host() -> Constraint {
    NO_HOST.parse().expect("the constraint is valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(mode: Mode) -> ServiceSpec<String> {
        ServiceSpec::new("web".parse().unwrap(), "nginx".to_owned(), mode, false)
    }

    #[test]
    fn a_start_undoes_any_number_of_stops() {
        for running in [Mode::Replicated { replicas: 3 }, Mode::Global].map(spec) {
            let mut changed = running.clone();
            (0..2).for_each(|_| changed.stop());
            assert!(changed.is_stopped());
            changed.start();
            assert_eq!(changed, running);
        }
    }

    #[test]
    fn a_service_that_was_scaled_after_its_stop_runs_and_keeps_that_scale() {
        let (mut scaled, one) = (spec(Mode::Replicated { replicas: 3 }), Mode::Replicated { replicas: 1 });
        scaled.stop();
        scaled.mode = one;
        assert!(!scaled.is_stopped());
        scaled.start();
        assert_eq!(scaled, spec(one));
    }
}
