import { appendFileSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { PRINTED } from '../common/printed-phrases.ts';
import type { IslandEvent } from './activity.ts';
import { CRASHING_SEED } from './jobs.ts';
import { Machine, type World } from './machine.ts';
import type { HomeNetwork, Network } from './network.ts';
import { SERVER_URL, type Server } from './server.ts';

export interface HomeSetup {
  readonly name: string;
  readonly town: string;
  readonly timeZone: string;
  readonly quietHours: string;
  /** The hour at which the quiet hours end in June, in UTC. */
  readonly opensUtcHour: number;
  readonly upBitsPerS: number;
  readonly roundTripMs: number;
  /** Such a home asks the lowest price. */
  readonly flaw?: 'broken' | 'unapproved';
}

/** Two homes are available in the European morning, and two in the American one. */
const WORKING: readonly HomeSetup[] = [
  {
    name: 'berlin',
    town: 'Berlin',
    timeZone: 'Europe/Berlin',
    quietHours: '17:00-10:00',
    opensUtcHour: 8,
    upBitsPerS: 40e6,
    roundTripMs: 20,
  },
  {
    name: 'athens',
    town: 'Athens, GR',
    timeZone: 'Europe/Athens',
    quietHours: '18:00-11:00',
    opensUtcHour: 8,
    upBitsPerS: 10e6,
    roundTripMs: 60,
  },
  {
    name: 'chicago',
    town: 'Chicago',
    timeZone: 'America/Chicago',
    quietHours: '18:00-11:00',
    opensUtcHour: 16,
    upBitsPerS: 20e6,
    roundTripMs: 120,
  },
  {
    name: 'seattle',
    town: 'Seattle',
    timeZone: 'America/Los_Angeles',
    quietHours: '16:00-09:00',
    opensUtcHour: 16,
    upBitsPerS: 5e6,
    roundTripMs: 180,
  },
];

export const HOMES: readonly HomeSetup[] = [
  ...WORKING,
  { ...WORKING[0]!, name: 'broken', flaw: 'broken' },
  { ...WORKING[2]!, name: 'unapproved', flaw: 'unapproved' },
];

/** A provider that is set up at its first boot. Later boots run the command of the installed service. */
export class Home {
  readonly setup: HomeSetup;
  readonly machine: Machine;
  readonly network: HomeNetwork;
  readonly #firstLink: string;
  readonly #activityFile: string;
  readonly #events: IslandEvent[] = [];
  #readBytes = 0;
  #isSetUp = false;
  #logLengthAtBoot = 0;

  private constructor(setup: HomeSetup, firstLink: string, network: HomeNetwork, world: World) {
    this.setup = setup;
    this.network = network;
    this.#firstLink = firstLink;
    this.#activityFile = path.join(world.folder, `${setup.name}.jsonl`);
    appendFileSync(this.#activityFile, '');
    this.machine = new Machine(setup.name, network.namespace, world, {
      TZ: setup.timeZone,
      HELIOTROPE_SLEEP: 'never',
      // All machines share one CPU, on which an island with its usual low priority would starve.
      HELIOTROPE_PRIORITY: 'normal',
      BENCH_ACTIVITY_FILE: this.#activityFile,
      BENCH_CRASHING_SEED: `${CRASHING_SEED}`,
      ...(setup.flaw === 'broken' && { BENCH_IS_BROKEN: '1' }),
      NODE_OPTIONS: `--import ${pathToFileURL(path.join(import.meta.dirname, 'island-probe.ts'))}`,
    });
  }

  static async connect(setup: HomeSetup, server: Server, network: Network, world: World): Promise<Home> {
    const link = { bitsPerS: setup.upBitsPerS, roundTripMs: setup.roundTripMs, loss: 0.002 };
    const firstLink = setup.flaw === 'unapproved' ? SERVER_URL : await server.inviteMachine(setup.name);
    return new Home(setup, firstLink, await network.addHome(setup.name, link), world);
  }

  /** Wakes the machine, or boots it. */
  switchOn(): void {
    const { name, town, quietHours, flaw } = this.setup;
    const answers = ['--name', name, '--town', town, '--quiet-hours', quietHours, '--pv-peak', 'none'];
    const setUp = this.#isSetUp ? [] : [...answers, '--mode', 'always', '--yes'];
    const [market, price] = [this.#isSetUp ? SERVER_URL : this.#firstLink, flaw === undefined ? '1' : '0.5'];
    this.#isSetUp = true;
    if (this.machine.servicePid === undefined) this.#logLengthAtBoot = this.machine.log.length;
    this.machine.wake();
    this.machine.start(['provide', '--market', market, '--threads', '1', '--price', price, ...setUp]);
  }

  /** Whether the provider runs, and has finished the speed test with which it starts. */
  get hasBooted(): boolean {
    return (
      this.machine.servicePid !== undefined && this.machine.log.includes(PRINTED.offered.phrase, this.#logLengthAtBoot)
    );
  }

  /** The starts of the machine's islands, and each step that they computed, merged or not. */
  get events(): readonly IslandEvent[] {
    const lines = readFileSync(this.#activityFile).subarray(this.#readBytes).toString().split('\n').slice(0, -1);
    for (const line of lines) {
      this.#events.push(JSON.parse(line) as IslandEvent);
      this.#readBytes += Buffer.byteLength(line) + 1;
    }
    return this.#events;
  }
}
