import type { HostedJob, JobEvent, JobQuote, TenantAccount } from '../schemas/community.ts';
import type { DownloadFormat } from '../schemas/inference.ts';
import type { JobMachines } from '../schemas/machines.ts';
import type { Sweep } from '../schemas/sweeps.ts';

/** Give `url` and `token`, or `invitation`, or neither to use the login of `heliotrope login`. */
export interface ConnectOptions {
  /** The server's address, with `#fingerprint=…` for a self-signed certificate. */
  readonly url?: string | undefined;
  readonly token?: string | undefined;
  /** A single-use link from the operator. Keep the client's `url` and `token` for later connections. */
  readonly invitation?: string | undefined;
  /** How long a request is repeated while the server is unreachable. Default: 120. */
  readonly retryS?: number | undefined;
  /** Receives retries, and the notice about who can read uploaded data. Default: prints them on stderr. */
  readonly onNotice?: ((sentence: string) => void) | undefined;
}

export interface TransferOptions {
  /** `totalBytes` is null for a download. */
  readonly onProgress?: ((doneBytes: number, totalBytes: number | null) => void) | undefined;
  /** Stops the call. A later call resumes its transfer. */
  readonly signal?: AbortSignal | undefined;
}

export interface QuoteOptions extends TransferOptions {
  /** The job stops at this time, and keeps its model. Default: in 14 days. */
  readonly deadline?: Date | undefined;
}

export interface SubmitOptions extends QuoteOptions {
  /** Default: the run file's name. */
  readonly name?: string | undefined;
  /** Shows the name to the owners of the machines that train the job. Default: false. */
  readonly sharesName?: boolean | undefined;
  /** The maximum cost in credits, such as `'2.5'`. Required unless the server is free of charge. */
  readonly budget?: string | undefined;
  readonly metadata?: Readonly<Record<string, string>> | undefined;
}

export interface ExtendOptions {
  /** Added to the steps of an ended job. */
  readonly steps?: number | undefined;
  /** Credits that are added to the budget. */
  readonly budget?: string | undefined;
  readonly deadline?: Date | undefined;
}

export interface LogOptions {
  /** Continue until the job has ended, through any outage of the server. */
  readonly follow?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface DownloadOptions extends TransferOptions {
  /** `hf` (default) and `peft` are folders. `gguf`, `gguf-q8_0` and `onnx` are files, with a Modelfile or a tokenizer folder beside them. */
  readonly format?: DownloadFormat | undefined;
  /** The path to create. Default: named after the job. */
  readonly out?: string | undefined;
}

/** A file or folder in the tenant's storage. */
export interface Upload {
  readonly name: string;
  /** Null for a folder or an incomplete upload. */
  readonly bytes: number | null;
  readonly isComplete: boolean;
  /** The size of the file, or of all files in the folder. */
  readonly totalBytes?: number;
  /** The jobs that read it or have read it, newest first. */
  readonly jobs?: readonly { readonly id: string; readonly name: string }[];
}

/** A tenant's account on a community server. `job` is a job's id, or its name if no other job has that name. */
export interface Client<Run = string | object> {
  readonly url: string;
  readonly token: string;
  /** Credits, quotas and usage. */
  readonly account: () => Promise<TenantAccount>;
  /** Uploads the run's local files, and estimates cost, finish time and emissions. */
  readonly quote: (run: Run, options?: QuoteOptions) => Promise<JobQuote>;
  /** Uploads the files that the server lacks, and queues the job. The job needs no connection afterwards. */
  readonly submit: (run: Run, options?: SubmitOptions) => Promise<HostedJob>;
  /** Newest first. */
  readonly jobs: () => Promise<readonly HostedJob[]>;
  readonly job: (job: string) => Promise<HostedJob>;
  /** The machines that were given the job's data. */
  readonly machines: (job: string) => Promise<JobMachines>;
  /** The job's events, oldest first. */
  readonly logs: (job: string, options?: LogOptions) => AsyncIterable<JobEvent>;
  /** Ends the job, and keeps the model that it has trained so far. */
  readonly cancel: (job: string) => Promise<HostedJob>;
  /** Trains longer. An ended job continues from its checkpoint. */
  readonly extend: (job: string, options?: ExtendOptions) => Promise<HostedJob>;
  /** Resolves with the path of the model. */
  readonly download: (job: string, options?: DownloadOptions) => Promise<string>;
  /** Deletes an ended job and its model, but not its uploads. */
  readonly remove: (job: string) => Promise<void>;
  /** Like `submit`, for a run with a `sweep` section. Its trials are jobs, which share the budget. */
  readonly submitSweep: (run: Run, options?: SubmitOptions) => Promise<Sweep>;
  /** Newest first. */
  readonly sweeps: () => Promise<readonly Sweep[]>;
  /** A sweep with its trials, by its id or unique name. */
  readonly sweep: (sweep: string, options?: Pick<ConnectOptions, 'retryS'>) => Promise<Sweep>;
  /** Ends all trials, and keeps their models. */
  readonly cancelSweep: (sweep: string) => Promise<Sweep>;
  /** Deletes an ended sweep and the models of all trials. */
  readonly removeSweep: (sweep: string) => Promise<void>;
  readonly files: () => Promise<readonly Upload[]>;
  readonly removeFile: (name: string) => Promise<void>;
}
