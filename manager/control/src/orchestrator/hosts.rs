//! Finds hosts for the new tasks of one service, whatever their versions are.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use shoal_common::{
    LogIndex, NodeId, Timestamp, data::SlotName, node::Availability, preparation::PreparationStatus, task::Slot,
};
use shoal_state::{Node, Service};

use crate::{
    board::{Board, Replaced, TaskView},
    draft::Draft,
    history::SlotHistory,
    scheduler::{
        Data, Occupancy, Spread, Wish,
        filter::{self, Refusal},
    },
};

/// How long a new spec waits for all hosts to check its paths. Otherwise the first to answer would get every task.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Hosts<'h, 'a> {
    pub(super) board: &'h mut Board<'a>,
    service: &'h Service,
    /// The service at each of its former versions.
    former: &'h BTreeMap<LogIndex, Service>,
    /// The slots that stay.
    histories: &'h [SlotHistory<'h, 'a>],
    spreads: BTreeMap<LogIndex, Spread<'h>>,
    with_images: BTreeMap<LogIndex, BTreeSet<NodeId>>,
    /// Whether any slot gets addresses on the networks of each version.
    addresses: BTreeMap<LogIndex, bool>,
    are_checking: Option<bool>,
    /// See [`paused_host`].
    paused: Option<BTreeMap<Slot, &'a Node>>,
}

impl<'h, 'a> Hosts<'h, 'a> {
    pub(super) fn new(
        board: &'h mut Board<'a>,
        service: &'h Service,
        former: &'h BTreeMap<LogIndex, Service>,
        histories: &'h [SlotHistory<'h, 'a>],
    ) -> Self {
        let (spreads, with_images, addresses) = Default::default();
        Self { board, service, former, histories, spreads, with_images, addresses, are_checking: None, paused: None }
    }

    pub(super) fn at(&self, version: LogIndex) -> &'h Service {
        self.former.get(&version).unwrap_or(self.service)
    }

    /// Chooses a host for one more task and counts the task there, or says why none fits.
    pub(super) fn choose(&mut self, version: LogIndex, wish: Wish<'_>) -> Result<NodeId, String> {
        self.check_addresses(version, wish.slot, wish.old)?;
        let (service, board, histories) = (self.at(version), &mut *self.board, self.histories);
        let spread = self.spreads.entry(version).or_insert_with(|| {
            let data = Data::of(service, histories.iter(), board.state);
            Spread::new(board, service, &occupancy(service, histories, board), data)
        });
        spread.place(board, wish).or_else(|why| {
            let paused = self.paused.get_or_insert_with(|| histories.iter().filter_map(paused_host).collect());
            let may_restart =
                service.spec.job.is_none() && wish.old.is_none_or(|old| board.state.silent_node(old.task).is_some());
            let node =
                paused.get(&wish.slot).filter(|node| may_restart && spread.restart_in_place(board, node, wish.slot));
            node.map(|node| node.id).ok_or(why)
        })
    }

    /// Whether a host that was chosen earlier still fits. The slot's data must be there, unless it `is_moved` there.
    pub(super) fn accepts(&mut self, version: LogIndex, node: NodeId, old: Replaced<'_>, is_moved: bool) -> bool {
        let (state, spec) = (self.board.state, &self.at(version).spec);
        let mut data = state.data_of(SlotName { service: spec.name.clone(), slot: old.task.slot }, spec);
        let fits = |node: &Node| {
            filter::standing(state, node, &spec.placement).is_ok()
                && filter::check_capacity(self.board, node, spec, Some(old)).is_ok()
        };
        state.nodes.get(&node).is_some_and(fits)
            && (is_moved || data.all(|data| data.node == node && data.lease.is_none() && state.is_present(data)))
            && self.check_addresses(version, old.task.slot, Some(old)).is_ok()
    }

    /// Checks that the slot's next task gets its addresses. A task that ends first leaves one on each of its networks.
    pub(super) fn check_addresses(
        &mut self,
        version: LogIndex,
        slot: Slot,
        old: Option<Replaced<'_>>,
    ) -> Result<(), String> {
        let (state, service, networks) = (self.board.state, self.service, &self.at(version).spec.networks);
        let has_room = || {
            let requires_one = service.spec.networks.iter().any(|it| it.fixed.is_required || it.fixed.mac.is_some());
            !requires_one && state.check_free_addresses(networks).is_ok()
        };
        if *self.addresses.entry(version).or_insert_with(has_room) {
            return Ok(());
        }
        let ending = old.filter(|old| old.ends_first).map(|old| old.task);
        state.check_slot_addresses(service, slot, networks, ending).map_err(|why| why.to_string())
    }

    /// Whether the hosts are still checking the paths of the newest spec.
    pub(super) fn are_checking(&mut self, now: Timestamp, draft: &mut Draft) -> bool {
        let (state, service) = (self.board.state, self.service);
        let is_unchecked = |node: &Node| {
            filter::check_paths(state, node, &service.spec) == Err(Refusal::Unchecked)
                && filter::standing(state, node, &service.spec.placement).is_ok()
        };
        *self.are_checking.get_or_insert_with(|| {
            service.spec.mounts().any(|mount| mount.checked_path().is_some())
                && state.nodes.values().any(is_unchecked)
                && draft.waits(service.updated, CHECK_TIMEOUT, now)
        })
    }

    /// Whether the node needs no preparation: a task needs only images, and another task runs there with them.
    pub(super) fn is_ready(&mut self, version: LogIndex, node: NodeId) -> bool {
        let (spec, histories) = (&self.at(version).spec, self.histories);
        let may_fail = self.board.state.nodes.get(&node).is_some_and(|node| node.description.is_avoided());
        if may_fail || spec.needs_more_than_images() {
            return false;
        }
        let has_them = |view: &TaskView<'_>| {
            view.is_running() && view.task.spec.containers().flat_map(|it| it.images()).eq(spec.images())
        };
        let nodes = || histories.iter().flat_map(SlotHistory::live).filter(has_them).filter_map(|view| view.task.node);
        self.with_images.entry(version).or_insert_with(|| nodes().collect()).contains(&node)
    }
}

/// The host on which the slot's last task has ended by itself, if that is paused. A restart there is no new task for it.
fn paused_host<'a>(history: &SlotHistory<'_, 'a>) -> Option<(Slot, &'a Node)> {
    let last = history.tasks().iter().rfind(|view| view.task.node.is_some()).filter(|view| view.ended_by_itself())?;
    Some((history.slot(), last.node.filter(|node| node.availability == Availability::Pause)?))
}

fn occupancy(service: &Service, histories: &[SlotHistory<'_, '_>], board: &Board<'_>) -> Occupancy {
    let is_held = |status: &PreparationStatus| !matches!(status, PreparationStatus::Failed(_));
    let prepared = board.state.preparations_of_service(service.id).filter(|(_, it)| is_held(&it.status));
    let prepared: BTreeMap<Slot, NodeId> = prepared.map(|(slot, preparation)| (slot, preparation.node)).collect();
    let mut occupancy = Occupancy::default();
    for history in histories {
        let (live, next) =
            (|| history.live().filter_map(|view| view.task.node), prepared.get(&history.slot()).copied());
        let is_in_place = |next| {
            history.current().is_some_and(|old| Replaced::of(service, old, board.state).freed_on(next).is_some())
        };
        occupancy.present.extend(live().chain(next.filter(|next| !is_in_place(*next))));
        occupancy.lasting.extend(next.or(live().last()));
        occupancy.unstarted.extend(history.unstarted(service.spec_version).filter_map(|view| view.task.node));
    }
    occupancy
}
