import path from 'node:path';
import { fileURLToPath } from 'node:url';

export interface ServiceInput {
  readonly platform: NodeJS.Platform;
  /** The program and its first arguments: Node and the entry file. */
  readonly program: readonly string[];
  readonly name: string;
  readonly siteFile: string;
  readonly folder: string;
  /** A secret. It is stored in a file that only the owner can read, and never appears on a command line. */
  readonly link: string;
  /** For an island offered on a market: the command's arguments. {@link link} is then the market's link. */
  readonly offers?: readonly string[];
  /** Further arguments of `join`. */
  readonly joinArguments?: readonly string[];
  /** Environment variables of the island. They are stored like {@link link}. */
  readonly environment?: Readonly<Record<string, string>>;
  /** How long a leased island keeps training after it is asked to stop. */
  readonly noticeS?: number;
  readonly home?: string;
  /** The account that runs the service; on Windows `DOMAIN\name`. Default: the current one. */
  readonly user?: string;
}

export interface ServiceFile {
  readonly file: string;
  readonly content: string;
  /** File mode: 0o600 if it contains the link. */
  readonly mode: number;
  /** Defaults to UTF-8. */
  readonly encoding?: BufferEncoding;
}

/** A program and its arguments. */
export type ServiceCommand = readonly string[];

/** The part of a service that starts it at boot and keeps it running after logout. It may need elevation. */
export interface BootStart {
  /** A command that succeeds if the service already starts at boot. */
  readonly check: ServiceCommand;
  readonly enable: ServiceCommand;
  readonly disable: ServiceCommand;
  /** Starts the service if the set-up has not. A failure is harmless. */
  readonly start?: ServiceCommand;
  /** Whether other services may rely on it. It is then disabled only if the installation enabled it. */
  readonly isShared?: boolean;
}

export interface Service {
  readonly files: readonly ServiceFile[];
  /** Commands that need no elevation. They start the service now and at each login. */
  readonly install: readonly ServiceCommand[];
  readonly uninstall: readonly ServiceCommand[];
  /** Like `uninstall`, but a running service keeps running. */
  readonly disable: readonly ServiceCommand[];
  readonly boot?: BootStart;
  readonly logs: string;
  /** Any further manual step. */
  readonly note?: string;
}

/** A service's input with all defaults applied. */
export interface ServiceDefinition {
  readonly folder: string;
  readonly home: string;
  readonly user: string;
  /** The island's command line. */
  readonly command: ServiceCommand;
  readonly environment: Readonly<Record<string, string>>;
  /** How long the island may take to stop before it is killed. */
  readonly stopTimeoutS: number;
}

export const SERVICE_NAME = 'heliotrope-home';
export const SERVICE_DESCRIPTION = 'Heliotrope: this machine trains when its home has power to spare';

/** Exit statuses that a restart would not change. 2: invalid option; 4: refused by the coordinator. */
export const FINAL_STATUSES: readonly number[] = [2, 4];
export const RESTART_S = 30;

/** The command that a supervisor runs, and the folder of its files. */
export type SupervisedCommand = Omit<ServiceDefinition, 'home' | 'user'>;

/** Files of the supervisor (`supervisor.ts`) in the site folder. */
export const SUPERVISOR_FILES = {
  command: 'service-command.json',
  lock: 'service.lock.sqlite',
  log: 'service.log',
} as const;

/** The file that tells the supervisor what to run. */
export const commandFile = (
  { folder, command, environment, stopTimeoutS }: SupervisedCommand,
  paths: typeof path.posix,
): ServiceFile => ({
  file: paths.join(folder, SUPERVISOR_FILES.command),
  content: `${JSON.stringify({ command: [...command, '--exit-on-stdin-close'], environment, stopTimeoutS }, null, 2)}\n`,
  mode: 0o600,
});

const SUPERVISOR = new URL(`./supervisor-process${path.extname(import.meta.url)}`, import.meta.url);

/** The supervisor's command line. It runs on the same Node as the island. */
export const supervisorCommand = ({ command, folder }: SupervisedCommand): ServiceCommand => [
  command[0]!,
  '--disable-warning=ExperimentalWarning',
  fileURLToPath(SUPERVISOR),
  folder,
];

export const escapeXml = (text: string): string =>
  text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;').replaceAll('"', '&quot;');
