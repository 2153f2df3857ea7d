import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { appendFileSync, closeSync, mkdirSync, openSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { signalAll } from './network.ts';

/** What all machines of one benchmark run share. */
export interface World {
  readonly folder: string;
  /** The `heliotrope` command. */
  readonly heliotrope: readonly string[];
  readonly environment: NodeJS.ProcessEnv;
}

const COMMAND_TIMEOUT_MS = 300_000;
const SHUTDOWN_TIMEOUT_MS = 90_000;

/** Polls until `isDone` or the timeout. @returns whether it was done */
export async function waitFor(isDone: () => boolean | Promise<boolean>, timeoutMs: number): Promise<boolean> {
  const endMs = performance.now() + timeoutMs;
  while (!(await isDone())) {
    if (performance.now() > endMs) return false;
    await sleep(1_000);
  }
  return true;
}

/** A computer in a network namespace, with its own folder and at most one Heliotrope service. */
export class Machine {
  readonly name: string;
  readonly folder: string;
  /** How often the service exited although nobody stopped it. */
  unexpectedExits = 0;
  readonly #namespace: string;
  readonly #world: World;
  readonly #environment: NodeJS.ProcessEnv;
  #service: ChildProcess | undefined;

  constructor(name: string, namespace: string, world: World, environment: NodeJS.ProcessEnv = {}) {
    this.name = name;
    this.folder = path.join(world.folder, name);
    this.#namespace = namespace;
    this.#world = world;
    const own = { HOME: this.folder, HELIOTROPE_HOME: path.join(this.folder, 'state'), NO_COLOR: '1' };
    this.#environment = { PATH: process.env.PATH, ...own, ...world.environment, ...environment };
    mkdirSync(this.folder, { recursive: true });
    appendFileSync(this.#logFile, '');
  }

  get log(): string {
    return readFileSync(this.#logFile, 'utf8');
  }

  get servicePid(): number | undefined {
    return this.#service?.pid;
  }

  /** Runs a program to its end. @returns stdout @throws Error with stderr if it fails */
  async execute(command: readonly string[], timeoutMs: number = COMMAND_TIMEOUT_MS): Promise<string> {
    const options = { cwd: this.folder, env: this.#environment, timeout: timeoutMs, maxBuffer: 2 ** 26 };
    return (await promisify(execFile)('ip', ['netns', 'exec', this.#namespace, ...command], options)).stdout;
  }

  heliotrope(...args: readonly string[]): Promise<string> {
    return this.execute([...this.#world.heliotrope, ...args]);
  }

  /** Starts the service, unless it is running. */
  start(args: readonly string[]): void {
    if (this.#service !== undefined) return;
    const log = openSync(this.#logFile, 'a');
    const service = spawn('ip', ['netns', 'exec', this.#namespace, ...this.#world.heliotrope, ...args], {
      cwd: this.folder,
      env: this.#environment,
      stdio: ['ignore', log, log],
      // In the benchmark's process group, a suspended service gets SIGHUP when the shell that started it exits.
      detached: true,
    });
    closeSync(log);
    this.#service = service;
    service.on('exit', (status, signal) => {
      if (this.#service !== service) return;
      console.error(`  ${this.name}: the service exited unexpectedly (${status ?? signal})`);
      this.unexpectedExits++;
      this.#service = undefined;
    });
  }

  /** Sends a signal to the service alone, and waits for its exit. */
  async stop(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const service = this.#service;
    this.#service = undefined;
    if (service === undefined) return;
    service.kill(signal);
    if (!(await waitFor(() => service.exitCode !== null || service.signalCode !== null, SHUTDOWN_TIMEOUT_MS)))
      service.kill('SIGKILL');
  }

  /** Kills every process at once. Unlike a real power loss, this keeps writes that were not synced. */
  cutPower(): void {
    this.#service = undefined;
    signalAll(this.#namespace, 'SIGKILL');
  }

  suspend(): void {
    signalAll(this.#namespace, 'SIGSTOP');
  }

  wake(): void {
    signalAll(this.#namespace, 'SIGCONT');
  }

  get #logFile(): string {
    return path.join(this.folder, 'service.log');
  }
}
