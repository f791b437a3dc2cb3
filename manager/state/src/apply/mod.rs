//! The only way to change the state. One file for each noun, in a folder for each subject; each function here carries out a committed command.

mod answers;
pub(crate) mod cluster;
mod container;
mod data;
mod file;
mod guard;
pub(crate) mod network;
mod registry;
mod route;
mod service;
mod shared;
pub(crate) mod stack;
mod team;
mod upload;

use shoal_common::LogIndex;
use std::sync::Arc;

use crate::{
    command::{Command, Entry, Proposal},
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{Record, State},
};

impl State {
    /// Applies one entry of the log. A [`Rejection`] changes only `applied`, the remembered answers and the audit.
    ///
    /// # Panics
    /// If `index` is not after [`State::applied`], or an invariant is broken: a manager stops rather than diverge.
    pub fn apply(&mut self, index: LogIndex, proposal: &Proposal) -> Outcome {
        assert!(index > self.applied, "entry {index} is applied after entry {}", self.applied);
        self.keep_boundary(index);
        if let Some(first) = proposal.request.and_then(|id| self.answers.get(&id)).cloned() {
            self.applied = index;
            return Outcome::clone(&first);
        }
        let before = self.clone();
        // `self` shares this lazily computed value with `before`, so it has to be computed before `self` changes.
        before.visible();
        let entry = Entry { index, at: proposal.at };
        let outcome = self.change(&before, entry, proposal);
        let record = proposal.by.and_then(|by| before.record(entry, by, &proposal.command, &outcome)).map(Arc::new);
        if outcome.is_err() {
            *self = before;
        } else {
            self.settle(&before, entry, proposal, record.as_ref());
            // While `before` exists, each change to `self` has to copy a path of a shared tree.
            drop(before);
        }
        if let Some(record) = record {
            self.keep_record(record);
        }
        self.applied = index;
        if let Some(id) = proposal.request {
            self.remember(id, outcome.clone());
        }
        outcome
    }

    /// Brings all that follows from other rows up to date, so that no command can forget it. A pass works only if one of its inputs
    /// differs from `before`, which costs nothing to see for a table that the entry has not touched. It comes after those whose changes
    /// it has to see.
    fn settle(&mut self, before: &State, entry: Entry, proposal: &Proposal, record: Option<&Arc<Record>>) {
        let command = &proposal.command;
        self.settle_reservations(before);
        // This is the last pass that removes services, networks and files.
        self.remove_leaving(before, entry);
        self.settle_copies(before, entry, command);
        self.settle_route_ports(before, entry);
        // What outlives its service gets the owner that the service has by now.
        self.settle_owners(before, proposal.by.map(|by| before.rights(by.principal)));
        self.keep_owners(before, entry);
        self.settle_link_local(before, proposal.by.map(|by| before.rights(by.principal)));
        // The state has to be saved again if a pass above has changed a claim, an upload or a name.
        self.settle_snapshots(before, entry, record.map(|_| command));
        self.settle_growth();
        self.settle_host_access(before);
        self.queue_failures(before, entry, command);
        self.settle_log_hosts(before, entry);
        // These two tell hosts and users of everything above, and change nothing that is stored.
        self.note_changes(before, entry.index);
        self.note_events(before, entry, record.cloned());
    }

    /// Carries out the command if its caller may ask for it, and refuses it if the caller may not cause what it did. A
    /// refusal leaves `self` half changed.
    fn change(&mut self, before: &State, entry: Entry, proposal: &Proposal) -> Outcome {
        let rights = proposal.by.map(|by| before.rights(by.principal));
        rights.map_or(Ok(()), |rights| rights.permit(&proposal.command))?;
        let reply = self.execute(entry, &before.with_uploads(&proposal.command))?;
        self.follow_stack_labels(entry, &proposal.command, &reply);
        self.list_release(before, proposal, &reply);
        self.pass_names(before)?;
        if self.level >= migration::CONFINES_TEAMS {
            rights.map_or(Ok(()), |rights| rights.permit_effect(self, entry.at))?;
            self.own_defined_volumes(before, &proposal.command, rights)?;
            self.check_reused_names(before)?;
            // What Shoal does by itself, such as a rollback, is never refused.
            rights.map_or(Ok(()), |_| self.check_quotas(before))?;
        }
        // This comes after the rights, because its refusals tell of the routes of others.
        self.settle_names(before, entry, &proposal.command, rights)?;
        Ok(reply)
    }

    fn execute(&mut self, entry: Entry, command: &Command) -> Outcome {
        match (command, &self.cluster) {
            (Command::InitCluster { cluster, node }, _) => return self.init_cluster(entry, cluster, node),
            (_, None) => return Err(Rejection::NotInitialised),
            (_, Some(_)) => {}
        }
        self.end_leases(entry.at);
        match command {
            Command::InitCluster { .. } => Err(Rejection::AlreadyInitialised),
            Command::RegisterNode { role, description, public_key_sha256 } => {
                self.register_node(entry, *role, description, public_key_sha256)
            }
            Command::DescribeNode { node, description } => self.describe_node(entry, *node, description),
            Command::UpdateNode { node, availability, role, labels_add, labels_remove } => {
                self.update_node(*node, *availability, *role, labels_add, labels_remove)
            }
            Command::RemoveNode { node, force } => self.give_up_node(entry, *node, *force),
            Command::LeaveCluster { node } => self.leave_cluster(entry, *node),
            Command::SetLiveness { nodes } => self.set_liveness(entry, nodes),
            Command::SetEncrypted { is_on } => self.set_encrypted(*is_on),
            Command::SwitchToTunnels => self.switch_to_tunnels(),
            Command::TurnKeys { turn } => self.turn_keys(entry, *turn),
            Command::ShowNames { views } => self.show_names(views),
            Command::ChangePools { change } => self.change_pools(change),
            Command::LimitHistory { tasks } => self.limit_history(*tasks),
            Command::LockManagers { with } => self.lock_managers(with.as_ref()),
            Command::RotateJoinToken { role, secret } => self.rotate_join_token(*role, secret),
            Command::RotateCa { step } => self.rotate_ca(entry, step),
            Command::ChangeUser { change } => self.change_user(entry, change),
            Command::Note { .. } => Ok(Reply::Done),
            Command::CreateNetwork { spec } => self.create_network(entry, spec),
            Command::RemoveNetwork { network } => self.remove_network(*network),
            Command::UpdateNetwork { network, change } => self.update_network(entry, *network, change),
            Command::SetPolicy { network, mode } => self.set_policy(entry, *network, *mode),
            Command::SetHostAccess { network, is_on } => self.set_host_access(*network, *is_on),
            Command::LearnFlows { network, flows } => self.learn_flows(*network, flows),
            Command::CreateAddress { address, spec } => self.create_address(entry, *address, spec),
            Command::PlaceAddress { address, hosts } => self.place_address(*address, hosts, entry.at),
            Command::RemoveAddress { address } => self.remove_address(*address),
            Command::CreateService { spec } => {
                self.create_service(entry, spec, &Default::default()).inspect(|it| self.discard_unnamed_of(it))
            }
            Command::UpdateService { service, version, spec, rollback } => {
                self.update_service(entry, *service, *version, spec, *rollback)
            }
            Command::RunJob { service, due } => self.run_job(entry, *service, *due),
            Command::RestartTask { task, grace } => self.restart_task(entry, *task, *grace),
            Command::RebalanceServices { services } => self.rebalance_services(services),
            Command::RemoveService { service } => self.remove_service(entry, *service),
            Command::Orchestrate { changes } => self.orchestrate(entry, changes),
            Command::ReportStatus { reports } => self.report_status(entry, reports),
            Command::CreateContainer { node, spec } => self.create_container(entry, *node, spec),
            Command::StartContainer { container, again } => self.start_container(*container, *again),
            Command::StopContainer { container, grace } => self.stop_container(*container, *grace),
            Command::RemoveContainer { container, force, volumes } => {
                self.remove_container(*container, *force, *volumes)
            }
            Command::RenameContainer { container, name } => self.rename_container(*container, name),
            Command::ConnectContainer { container, attachment } => self.connect_container(*container, attachment),
            Command::DisconnectContainer { container, network } => self.disconnect_container(*container, *network),
            Command::ReserveAddress { network, lease } => self.reserve(entry, *network, lease),
            Command::ReleaseAddress { network, key } => {
                self.end_lease(*network, key);
                Ok(Reply::Done)
            }
            Command::CreateFile { kind, name, labels, content, template } => {
                self.create_file(entry, (*kind, name.clone()), labels, content, *template)
            }
            Command::UpdateFile { kind, name, labels_add, labels_remove, content } => {
                self.update_file(entry, (*kind, name.clone()), (labels_add, labels_remove), content.as_ref())
            }
            Command::RemoveFiles { kind, names } => self.remove_files(entry, *kind, names),
            Command::SetRegistry { name, settings } => self.set_registry(name, settings),
            Command::RemoveRegistry { name } => self.remove_registry(name),
            Command::GrantLogin { repositories, stacks, revokes } => self.grant_login(repositories, stacks, *revokes),
            Command::SetQuota { stacks, limits } => self.set_quota(stacks, limits),
            Command::ChangeData { change } => self.change_data(entry, change),
            Command::ChangeRoutes { change } => self.change_routes(entry, change),
            Command::ChangeSnapshots { change } => self.change_snapshots(entry, change),
            Command::ChangeNotifications { change } => self.change_notifications(entry, change),
            Command::ChangeUploads { change } => self.change_uploads(entry, change),
            Command::ReportPreparations { reports } => self.report_preparations(entry, reports),
            Command::ReportLan { node, report } => self.report_lan(entry, *node, report),
            Command::ReportPaths { reports } => self.note_paths(reports),
            Command::ChangeMachine { node, change } => self.change_machine(*node, change),
            Command::BeginTimeline { id } => self.begin_timeline(*id),
            Command::AnnounceRestart { node } => self.announce_restart(entry, *node),
            Command::ConfirmSilence { node, since, lasted } => self.confirm_silence(*node, *since, *lasted),
            Command::DeployStack { name, spec, prune, unnamed, commit: _ } => {
                let mut reply = self.deploy_stack(entry, name, spec, *prune)?;
                unnamed.inspect(|decision| self.decide_unnamed_of(spec, *decision, &mut reply));
                Ok(reply)
            }
            Command::RollBackStack { name, to } => self.roll_back_stack(entry, name, *to),
            Command::FailRelease { name, release, found_before, has_passed } => {
                self.fail_release(name, *release, (!*has_passed).then_some(found_before))
            }
            Command::RemoveStack { name } => self.remove_stack(entry, name),
            Command::PublishGuest { guest, ports } => self.publish_guest(*guest, ports),
            Command::TakeGuest { node, spec } => self.take_guest(entry, *node, spec),
            Command::ReleaseGuests { node, guests } => self.release_guests(*node, guests),
            Command::RaiseLevel { level } => self.raise_level(*level),
            Command::Checkpoint { node, checkpoint } => self.checkpoint(*node, checkpoint),
            Command::ReportContainers { reports, volumes } => {
                self.note_volumes(volumes);
                self.report_containers(entry, reports)
            }
            #[cfg(feature = "next-level")]
            Command::NextLevel { node, text } => {
                self.update_node(*node, None, None, &[("next-level".to_owned(), text.clone())].into(), &[])
            }
        }
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

fn not_found(kind: &str, id: impl ToString) -> Rejection {
    Rejection::NotFound { kind: kind.to_owned(), name: id.to_string() }
}
