/**
 * Options, events and results of the public API. Options have the defaults of the CLI's flags, and their units in
 * their names. `scripts/generate/write-api-reference.ts` generates the reference from these comments.
 */
import type { z } from 'zod';
import type { ServeLine } from '../coordinator/report/records.ts';
import type { Summary } from '../coordinator/report/summary.ts';
import type { MeterFactory } from '../energy/meters/plugin-meter.ts';
import type { Rule } from '../exchange/outer/averaging/rule.ts';
import type { Optimizer } from '../exchange/outer/optimizers/optimizer.ts';
import type { runFileSchemaOf } from '../exchange/protocol/run-file/run-file.ts';
import type { WithEitherName } from '../util/formats/key-names.ts';
import type { DescribedIslands, FoundPlan, LossRange, Question, Verdict } from './plan/index.ts';
import type { Simulation } from './schemas/simulation-label.ts';
import type { CurvePoint, WorldOutcome } from './simulate/world/description.ts';
import type { worldSchema } from './simulate/world-file.ts';

type RunFileInput = WithEitherName<z.input<ReturnType<typeof runFileSchemaOf>>, 'run file'>;

/** The contents of a run file. Relative paths start at `cwd`. */
export type RunConfig = Omit<RunFileInput, 'model'> & { model?: Exclude<RunFileInput['model'], string> };

/** The contents of a world file. Relative paths start at `cwd`. */
export type WorldConfig = WithEitherName<z.input<typeof worldSchema>, 'world file'>;

/** One entry of `islands` in an islands file. */
export type IslandGroupConfig = WithEitherName<DescribedIslands, 'islands file', 'islands.*.'>;

/** A run file's path or contents, or a run to resume by name or folder. `train` gives unnamed contents a unique name. */
export type RunSource =
  string | RunConfig | (Omit<RunConfig, 'model'> & { model: string }) | { readonly resume: string };

/**
 * An operation in progress. Await the task for its result, and iterate over it with `for await` for its events.
 * Iteration ends with the task and throws the task's error. Leaving the loop early does not stop the task. Each event
 * is delivered once, and only the latest 10,000 unread events are kept.
 */
export interface Task<Event, Result> extends Promise<Result>, AsyncIterable<Event> {}

/** The task that `serve` returns. */
export interface ServeTask extends Task<ServeEvent, RunResult> {
  /** Resolves when islands can join. Rejects if the task ends before that. */
  readonly ready: Promise<HostInfo>;
}

/** Options of every function. */
export interface TaskOptions {
  /** Stops the task. A started run resolves as `interrupted`; before that, the task rejects with the `reason`. */
  readonly signal?: AbortSignal | undefined;
  /** Folder at which relative paths start. Default: the current working directory. */
  readonly cwd?: string | undefined;
  /** Environment variables in addition to `process.env`, such as `HF_TOKEN` or `HELIOTROPE_HOME`. */
  readonly env?: Readonly<Record<string, string>> | undefined;
  /** Paths or file URLs of modules whose default export is a `Plugin`, in addition to `HELIOTROPE_PLUGINS`. */
  readonly plugins?: readonly (string | URL)[] | undefined;
}

/** Options of `train`. */
export interface TrainOptions extends TaskOptions {
  /** Folder that stores runs. Default: `HELIOTROPE_RUNS`, or `runs`. */
  readonly runs?: string;
  /** Number of islands. Overrides `islands` in the run file. */
  readonly islands?: number;
  /** Device to train on. Default: `auto`, the fastest that passes a self-test. */
  readonly device?: Device;
  /** Engine to train with. Default: the fastest on the device. */
  readonly engine?: 'embedded' | 'pytorch';
  /** Download PyTorch if it is needed. Default: use only what is installed. */
  readonly yes?: boolean;
  /** Number of islands that train with PyTorch. */
  readonly torch?: number;
  /** Path of a homes file. Each island runs in one simulated home, under its energy policy. */
  readonly homes?: string;
  /** With `homes`: speed-up of the simulated clock. Default: `1440x`. */
  readonly speed?: string;
}

/** Options of `serve`. */
export interface ServeOptions extends TaskOptions {
  /** Folder that stores runs. Default: `HELIOTROPE_RUNS`, or `runs`. */
  readonly runs?: string;
  /** Number of islands. Overrides `islands` in the run file. */
  readonly islands?: number;
  /** Resume the run with this name if it exists. A finished run returns its stored summary. */
  readonly continue?: boolean;
  /** Address to listen on. Default: the previous address of a resumed run, or `127.0.0.1`. */
  readonly host?: string;
  /** Port to listen on; 0 picks a free one. Default: the previous port of a resumed run, or 7420. */
  readonly port?: number;
  /** Public addresses to put into invitations, as `HOST:PORT`, or as `https://HOST` behind a TLS proxy. */
  readonly announce?: readonly string[];
  /** Addresses or networks of reverse proxies on other machines, whose `X-Forwarded-For` header is believed. */
  readonly trustProxy?: readonly string[];
  /** Origins of web pages that may connect, such as `https://example.org`. */
  readonly allowOrigin?: readonly string[];
  /** Use `none` behind a proxy that terminates TLS. Default: `self-signed`, except on loopback. */
  readonly tls?: 'self-signed' | 'none';
  /** Path of a TLS certificate (PEM). */
  readonly tlsCert?: string;
  /** Path of the certificate's private key (PEM). */
  readonly tlsKey?: string;
  /** Announce the run on the local network. Default: true. */
  readonly lan?: boolean;
  /** Seconds without any island after which the run fails. Default: it waits until islands return. */
  readonly idleTimeoutS?: number;
  /** Seconds without a heartbeat after which an island is dropped. Default: 15. */
  readonly heartbeatTimeoutS?: number;
  /** Seconds to keep serving the result and the dashboard after the run ends. Default: 0. */
  readonly lingerS?: number;
  /** `postgres://` URL for the event log. Default: a file in the run folder. */
  readonly store?: string;
  /** `s3://` URL for checkpoints and merges. Default: files in the run folder. */
  readonly blobs?: string;
  /** Limit on total upload bandwidth, in Mbit/s. */
  readonly maxUplinkMbitPerS?: number;
}

/** Options of `join`. */
export interface JoinOptions extends TaskOptions {
  /** The island's name. Use the same name to rejoin. Default: from the site file or the hostname. */
  readonly name?: string;
  /** Consent to show this name on the run's public page. Default: from the site file, or anonymous. */
  readonly publicName?: string;
  /** With `publicName`: also show this region. */
  readonly publicRegion?: string;
  /** CPU threads to use. Default: all. */
  readonly threads?: number;
  /** Device to train on. Default: `auto`, the fastest that passes a self-test. */
  readonly device?: Device;
  /** Engine to train with. Default: the fastest on the device. */
  readonly engine?: 'embedded' | 'pytorch';
  /** Download PyTorch if it is needed. Default: use only what is installed. */
  readonly yes?: boolean;
  /** Folder for the island's key and checkpoints. Default: in `HELIOTROPE_HOME`, or `~/.local/state/heliotrope`. */
  readonly state?: string;
  /** Local files to train on instead of the run's data. */
  readonly data?: readonly string[];
  /** Cap on the total ε per row of `data`, over all runs and queries. Runs without noise are refused. */
  readonly epsilon?: number;
  /** Size of the disk cache for downloaded data, in GB. Default: 4. */
  readonly dataCacheGB?: number;
  /** Path of a site file. The island trains only when its energy policy allows. */
  readonly site?: string;
  /** Path of a contract signed with `heliotrope site approve`. The island accepts no other terms. */
  readonly contract?: string;
  /** Addresses of the host as `HOST:PORT`, to use a join code on a network without multicast. */
  readonly at?: readonly string[];
  /** Seconds to retry while the coordinator is unreachable. Default: 3,600. */
  readonly reconnectTimeoutS?: number;
  /** Run validation when the coordinator asks for it. Default: true. */
  readonly evaluate?: boolean;
  /** Agrees to send updates or scores of `data` that neither masks nor noise protect. Default: false. */
  readonly allowUnmasked?: boolean;
  /** Download the trained model when a run on private data finishes. Default: true. */
  readonly fetch?: boolean;
  /** False: do not compare a federation's model with one trained on `data` alone. Default: true. */
  readonly compare?: boolean;
  /** Port for connections from other islands in a butterfly run; false opens none. Default: any free port. */
  readonly listen?: number | false;
  /** Upload bandwidth limit, in Mbit/s. */
  readonly maxUplinkMbitPerS?: number;
  /** Download bandwidth limit, in Mbit/s. */
  readonly maxDownlinkMbitPerS?: number;
}

/** Options of `simulate`. */
export interface SimulateOptions extends TaskOptions {
  /** Folder for the replay pages, or for the trained model. */
  readonly out?: string;
  /** Random seed for weather, failures and sampling. Default: the world's `seed`. */
  readonly seed?: number;
}

/** Options of `plan`. Values in `islands` take precedence over the options for all islands. */
export interface PlanOptions extends TaskOptions {
  /** Plans a LoRA fine-tune of this rank. Needs a config.json and `tokens`. */
  readonly lora?: number;
  /** Format of the frozen base. Implies `lora: 8`. Default: `nf4`. */
  readonly quantization?: 'nf4' | 'int8' | 'none';
  /** Sequence length. Default: the maximum of the model, with LoRA at most 2,048. */
  readonly sequenceLength?: number;
  /** Number of islands, groups of islands as in an islands file, or the path of such a file. */
  readonly islands: number | readonly IslandGroupConfig[] | string;
  /** Accelerator type. Default: `h100`. */
  readonly device?: DescribedIslands['device'];
  /** Devices per island. Default: the fewest that hold the model. */
  readonly devices?: number;
  /** Measured throughput of each island. */
  readonly tokensPerS?: number;
  /** Upload bandwidth of each island, in Mbit/s. Default: 1,000. */
  readonly uplinkMbitPerS?: number;
  /** Download bandwidth of each island, in Mbit/s. Default: the same as `uplinkMbitPerS`. */
  readonly downlinkMbitPerS?: number;
  /** Round-trip time to the coordinator, in ms. Default: 80. */
  readonly roundTripMs?: number;
  /** The coordinator's bandwidth in each direction, in Mbit/s. Default: 10,000. */
  readonly hostBandwidthMbitPerS?: number;
  /** The coordinator's merge throughput relative to the two-core reference machine. Default: 1. */
  readonly hostMergeSpeed?: number;
  /** Training tokens. Default: 20 per parameter. */
  readonly tokens?: number;
  /** Target loss in nats, instead of `tokens`. */
  readonly loss?: number;
  /** Maximum training time, in seconds. */
  readonly deadlineS?: number;
  /** Quantity to minimize. Default: `time`. */
  readonly objective?: 'time' | 'cost' | 'carbon';
  /** Carbon intensity of the electricity, in gCO2e/kWh. Default: 475. */
  readonly gCO2ePerKWh?: number;
  /** US dollars per kWh, if the rent does not include electricity. */
  readonly pricePerKWh?: number;
  /** US dollars per device-hour. Default: a typical price for the device. */
  readonly rentPerHour?: number;
  /** Hours per day in which energy is available. Default: 24. */
  readonly hoursPerDay?: number;
}

/**
 * The device to train on, for both the embedded engine and the PyTorch engine. `cuda`, `dml` and `coreml` name a kind of
 * GPU, on which the fastest working engine is used unless `engine` is set. `heliotrope doctor` lists the devices of this
 * machine.
 */
export type Device = 'auto' | 'cpu' | 'cuda' | 'dml' | 'coreml' | 'webgpu';

/** A message for the user, such as a warning. Its wording may change between versions. */
export type Notice = { readonly kind: 'notice'; readonly sentence: string };

/**
 * `serving` comes once, with the run's `folder`, `dashboard` link and `steps`. Each `record` is a line of the run's
 * metrics.jsonl, such as a `merge` or an `evaluation`.
 */
export type TrainEvent = Extract<ServeLine, { kind: 'serving' | 'record' | 'notice' }>;

/** The lines of `heliotrope serve --jsonl`: the events of `train`, plus `join-request`, `result` and others. */
export type ServeEvent = Exclude<ServeLine, { kind: 'error' }>;

/** `progress` has the simulated time and the completed share of the run. `evaluation` comes only if a model is trained. */
export type SimulateEvent =
  | Notice
  | { readonly kind: 'progress'; readonly atMs: number; readonly share: number }
  | ({ readonly kind: 'evaluation' } & CurvePoint);

/** The addresses of a run that is being served. */
export interface HostInfo {
  /** The link to pass to `join`. Anyone who has it can join. */
  readonly invitation: string;
  /** A sign-in link for the run's dashboard. */
  readonly dashboard: string | null;
  /** The port that the host listens on. */
  readonly port: number;
  /** Absolute path of the run folder. */
  readonly folder: string;
}

/** The result of `train` and `serve`. */
export interface RunResult {
  /** Absolute path of the run folder, which holds the model, the checkpoints and report.html. */
  readonly folder: string;
  /** The contents of summary.json. Its `status` is `finished`, or `interrupted` if the run was stopped. */
  readonly summary: Summary;
}

/** The result of `join`. */
export interface JoinResult {
  /** The island's name. */
  readonly island: string;
  /** How the run ended for this island. */
  readonly ending: 'finished' | 'interrupted' | 'failed';
  /** Folder with the downloaded model, after a run on private data. */
  readonly result?: string;
}

/** The output of `heliotrope simulate --json`. A simulated run that fails or stalls is a result: check `status`. */
export type SimulateResult = WorldOutcome & { readonly simulation: Simulation };

/** `T` with each `loss` possibly null. */
type NullableLoss<T> = T extends object ? { [K in keyof T]: K extends 'loss' ? T[K] | null : NullableLoss<T[K]> } : T;

/** The output of `heliotrope plan --json`. */
export interface PlanResult {
  /** The inputs, with all defaults filled in. */
  readonly question: Question;
  /** The best settings found, with their time (`calendarS`), `cost`, `energyWh`, `gCO2e` and `loss`. */
  readonly plan: NullableLoss<FoundPlan>;
  /** Whether the plan is feasible (`works`), its `obstacles`, and alternatives. */
  readonly verdict: NullableLoss<Verdict>;
  /** Whether the scaling law covers this model. If `range` is `unusable`, each `loss` is null. */
  readonly lossEstimate: { readonly range: LossRange; readonly warning: string | null };
}

/** The default export of a plug-in module. Names have up to 64 letters, digits, dashes and underscores. */
export interface Plugin {
  /** Averaging rules, selected by `outer.averaging` in a run file. */
  readonly averaging?: Readonly<Record<string, Rule>>;
  /** Outer optimizers, selected by `outer.optimizer` in a run file. */
  readonly optimizers?: Readonly<Record<string, Optimizer>>;
  /** Meters, selected by `template` in the `meters` of a site file. */
  readonly meters?: Readonly<Record<string, MeterFactory>>;
}
