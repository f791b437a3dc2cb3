// The JSON of the server, and the state of the page. Only the type checker reads this file.
// proto/shoal/v1/diagnosis.proto describes the fields of the server's messages.

/**
 * @typedef {object} Overview
 * @property {string} Cluster
 * @property {number} TimeMs
 * @property {boolean} HasQuorum
 * @property {string} Transport
 * @property {Host[]} Hosts
 * @property {Network[]} Networks
 * @property {Service[]} Services
 * @property {Task[]} Tasks
 * @property {Path[]} Paths
 * @property {Finding[]} Findings
 * @property {FloatingAddress[]} Addresses
 * @property {RouteRow[]} RouteRows
 * @property {SnapshotSummary[]} Snapshots
 * @property {number} AllFindings
 * @property {number} AllTasks
 */

/**
 * @typedef {object} Host
 * @property {string} Id
 * @property {string} Name
 * @property {string} Address
 * @property {string} Role
 * @property {string} State
 * @property {string} Availability
 * @property {number} Tasks
 * @property {number} PathsPassed
 * @property {number} PathsFailed
 * @property {{CpuPercent: number, MemoryPercent: number, DiskPercent: number} | null} Load
 * @property {Finding} [finding] Added by `withFindings`.
 */

/**
 * @typedef {object} Network
 * @property {string} Name
 * @property {string} Driver
 * @property {string[]} Subnets
 * @property {boolean} Encrypted
 * @property {boolean} Internal
 * @property {number} UsedAddresses
 * @property {number} FreeAddresses
 * @property {string} Policy
 * @property {{Service: string, AllowFrom: string, AllowTo: string}[]} Missing
 * @property {{From: string, To: string, IsOutside: boolean, Port: string, Count: number}[]} Dropped
 * @property {number} PathsPassed
 * @property {number} PathsFailed
 */

/**
 * @typedef {object} Service
 * @property {string} Name
 * @property {string} Stack
 * @property {string} Image
 * @property {string} Mode
 * @property {number} Running
 * @property {number} Wanted
 * @property {number} Completed
 * @property {string[]} Networks
 * @property {string[]} Ports
 * @property {string} Update
 * @property {string[]} AllowFrom
 * @property {string[]} AllowTo
 * @property {boolean} ResolveEarly
 * @property {Finding} [finding] Added by `withFindings`.
 */

/**
 * @typedef {object} Task
 * @property {string} Id
 * @property {string} Name
 * @property {string} Service
 * @property {string} Host
 * @property {string} State
 * @property {string} Message
 * @property {number} SinceMs
 * @property {string[]} Addresses
 * @property {string[]} Networks
 */

/**
 * @typedef {object} Trace
 * @property {string} From
 * @property {string} To
 * @property {boolean} Arrived
 * @property {string} Code
 * @property {string} Message
 * @property {string} Remedy
 * @property {Hop[]} Hops
 * @property {Backend[]} Backends
 * @property {number} Untried
 */

/**
 * One route of one service, in the words of `route ls`.
 * @typedef {object} RouteRow
 * @property {string} Route
 * @property {string} Service
 * @property {string} Port
 * @property {string} Share
 * @property {string} Tasks
 * @property {boolean} LacksTasks
 * @property {string} Options
 * @property {string} Certificate
 * @property {string} Problem Why the last attempt to get a certificate has failed.
 */

/**
 * The volumes of one slot.
 * @typedef {object} SnapshotSummary
 * @property {string} Service
 * @property {string} Slot
 * @property {string[]} Volumes
 * @property {string} Host
 * @property {number} EveryMs
 * @property {number} TimeMs
 * @property {number} CheckedMs
 * @property {string} Progress
 * @property {string} Error
 */

/**
 * A subnet, or a pool that has none.
 * @typedef {object} PoolRow
 * @property {string} Pool Empty for a subnet outside of the cluster's pools.
 * @property {string} Subnet
 * @property {string} Network
 * @property {string} Driver
 * @property {string} Node The host of a bridge.
 * @property {number} VNI 0 unless it is an overlay.
 * @property {number} Used
 * @property {string} Addresses How many the subnet has. It is text, because a number could not hold it for IPv6.
 */

/**
 * What one host's kernel has of a network.
 * @typedef {object} HostCheck
 * @property {boolean | null} KernelAgrees It is null if the host does not answer.
 * @property {string[]} [Differences] The commands that would make the kernel agree.
 * @property {string} [Error]
 * @property {string} [VTEP]
 * @property {Entries} [FDB]
 * @property {Entries} [Neighbours]
 */

/** @typedef {{Desired: number, Actual: number}} Entries */
/** @typedef {{Hosts: Record<string, HostCheck>, Unchecked: number}} HostChecks */
/** @typedef {Answer<HostChecks> & {host: string, timeMs?: number}} Check It has no time while it is under way. */
/** @typedef {{Address: string, Kind: string, Holder: string, MAC: string, Node: string}} HeldAddress */
/** @typedef {{Addresses: HeldAddress[], Hidden: number}} Addresses */
/** @typedef {{Address: string, Service: string, Holder: string, Standby: string}} FloatingAddress */
/** @typedef {{Network: string, From: string, To: string, Code: string, LossPermille: number, DelayMicros: number}} Path */
/** @typedef {{Name: string, Service: string, Metric: string, Values: number[], Limit: number}} Series */
/** @typedef {{StepMs: number, Series: Series[], MissingHosts: number}} Usage */
/** @typedef {{Version: string, Image: string, SinceMs: number, State: string}} Deploy */
/** @typedef {{Task: string, Volume: string, Host: string, State: string}} Claim */
/** @typedef {Record<'Release' | 'Time' | 'User' | 'Commit' | 'Outcome' | 'Changes', string>} Release */
/** @typedef {{Deploys: Deploy[], Releases: Release[], Claims: Claim[], Schedule: string, NextRunMs: number}} ServiceDetails */
/** @typedef {{Sentences: string[], Command: string, Version: string}} Plan */
/** @typedef {{Name: string, Host: string, State: string, Should: string, Is: string, Saw: string}} Hop */
/** @typedef {{Name: string, Host: string, Address: string, Code: string}} Backend */
/** @typedef {{Task: string, Host: string, TimeMs: number, Stderr: boolean, Text: string}} LogLine */

/**
 * @typedef {object} Finding
 * @property {string} Code
 * @property {string} Severity
 * @property {string} Host
 * @property {string} Object
 * @property {string} Message
 * @property {string} Remedy
 * @property {string} Id
 * @property {string} Cause
 * @property {string} Command
 * @property {string[]} Output
 */

/**
 * A change that the user has begun.
 * @typedef {object} Change
 * @property {{action: string, target: string, replicas?: string}} query
 * @property {string} title
 * @property {Answer<Plan>} plan
 * @property {Answer<string[]>} [result] Absent until the user has confirmed the plan.
 */

/**
 * @typedef {object} ClusterEvent
 * @property {number} TimeMs
 * @property {string} Kind
 * @property {string} Name
 * @property {string} Action
 * @property {Record<string, string>} Attributes
 */

/**
 * How something is doing. Each tone has a colour and a shape.
 * @typedef {'good' | 'busy' | 'warn' | 'bad' | 'idle'} Tone
 * @typedef {{tone: Tone, text: string}} Status
 */

/**
 * The parameters of an address after `#`. Those that it lacks are empty.
 * @typedef {object} Route
 * @property {string} page
 * @property {string} name The service, host or network that the page is about.
 * @property {string} filter
 * @property {string} from
 * @property {string} to
 * @property {string} search The text that log lines must have, or the host that a network's page checks.
 * @property {string} task The task of a service whose logs are shown.
 */

/**
 * The answer to a request. It has neither field while the request is under way.
 * @template T
 * @typedef {{value?: T, error?: string, isGone?: boolean}} Answer
 */

/**
 * An item of a stream, with a key that stays the same when older items are dropped.
 * @template T
 * @typedef {T & {key: string}} Keyed
 */

/** @typedef {{StartsOver?: boolean, Line?: LogLine, HasEnded?: boolean, Trouble?: string}} LogNews */
/** @typedef {{lines: Keyed<LogLine>[], trouble: string, hasEnded: boolean}} Log */

/**
 * All that the views draw.
 * @typedef {object} State
 * @property {Route} route
 * @property {Overview | undefined} overview
 * @property {string} trouble Why the overview may be out of date. Empty while it is live.
 * @property {boolean} isLate Whether some data of the page is older than it should be.
 * @property {number} nowMs
 * @property {Keyed<ClusterEvent>[]} events Oldest first.
 * @property {number} omittedEvents
 * @property {(Answer<Trace> & {timeMs?: number}) | undefined} trace
 * @property {Answer<Task[]>} tasks Of the service or host that the page is about.
 * @property {Answer<Usage>} usage Of the same.
 * @property {Answer<ServiceDetails>} details Of the service that the page is about.
 * @property {Answer<PoolRow[]>} pools
 * @property {Answer<Addresses>} addresses Of the network that the page is about.
 * @property {Check | undefined} check Of the same. Absent until the user asks for it.
 * @property {Log} log
 * @property {boolean} mayWrite
 * @property {Change | undefined} change
 */

/**
 * The description of an element.
 * @typedef {{tag: string, props: Props, children: (View | string)[]}} View
 * @typedef {Record<string, string | number | boolean | undefined | ((event: any) => void)>} Props
 * @typedef {View | string | number | false | undefined} Child
 */
