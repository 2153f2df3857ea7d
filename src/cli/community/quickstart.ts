/**
 * `quickstart --community`: runs the commands of an operator, two providers and a tenant on this machine, each with its
 * own state folder, and prints every command as it runs it.
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { stringify } from 'yaml';
import { spawnSelf } from '../../api/launch/local/local-run.ts';
import type { HostedJob } from '../../api/schemas/community.ts';
import type { MachineList } from '../../api/schemas/machines.ts';
import { siteSchema } from '../../energy/site/site-schema.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { shellCommand } from '../../util/platform/shell.ts';
import { scratchFolder } from '../../util/scratch-folder.ts';
import { siteFolder } from '../../util/state-folder.ts';
import { type CommandContext, print, printJson, tell, untilAborted } from '../common/context.ts';
import { ask } from './ask.ts';

/** Without solar panels or a grid service, these homes call no server but the community's. */
const HOMES = [
  { name: 'freiburg', location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: 'Europe/Berlin' } },
  { name: 'nairobi', location: { latitudeDeg: -1.29, longitudeDeg: 36.82, timeZone: 'Africa/Nairobi' } },
] as const;
const POLL_MS = 1_000;
const OFFER_TIMEOUT_MS = 600_000;

type Role = 'operator' | 'tenant' | (typeof HOMES)[number]['name'];

/** @param runFile the tenant's job */
export async function communityQuickstart(
  runFile: string,
  context: CommandContext,
  signal: AbortSignal,
): Promise<number> {
  const community = new LocalCommunity(scratchFolder(tmpdir(), 'heliotrope-community'), signal);
  try {
    tell('1. The operator starts a server, which gives jobs only to approved machines.');
    const server = community.start('operator', ['community', 'serve', '--port', '0']);
    const operatorLink = await community.firstLine(server);

    tell('\n2. Two simulated homes join with invitations, and measure their speed.');
    for (const home of HOMES) {
      const { link } = await community.json<{ link: string }>('operator', [
        'community',
        'machines',
        'invite',
        home.name,
      ]);
      community.writeSite(home.name, { ...home, policy: { mode: 'always' } });
      community.start(home.name, [
        'provide',
        '--market',
        link,
        '--price',
        '1',
        '--threads',
        '1',
        '--engine',
        'embedded',
        '--device',
        'cpu',
      ]);
    }

    tell('\n3. The operator invites a tenant, who logs in and submits a job.');
    const invited = await community.json<{ link: string }>('operator', [
      'community',
      'invite',
      'alice',
      '--credits',
      '10',
    ]);
    await community.json('tenant', ['login', invited.link]);
    await community.untilHomesOffer();
    const { id } = await community.json<HostedJob>('tenant', ['runs', 'submit', runFile, '--budget', '5', '--yes']);

    const printLinks = async (): Promise<void> => {
      const { link } = await community.json<{ link: string }>('tenant', ['login', '--browser']);
      print(`\nThe tenant's jobs:      ${link}\nThe operator's server:  ${operatorLink}`);
      tell('Each link signs in one browser, which then stays signed in.');
    };
    if (!context.json) await printLinks();

    tell('\n4. The homes train the job. The server checks samples of their steps, and pays them.');
    await community.follow('tenant', ['runs', 'logs', id, '--follow']);
    if (context.json) {
      printJson(await community.json<HostedJob>('tenant', ['runs', 'status', id]));
      return 0;
    }

    const { trainW } = siteSchema.parse(HOMES[0]).machine;
    tell(
      `\nWithout a power meter, the job's energy assumes that each home's machine draws ${trainW} W while it trains.`,
    );
    await printLinks();
    tell('Press Ctrl-C to stop the server and the homes. Their files are then deleted.');
    await untilAborted(signal);
    return 0;
  } catch (error) {
    if (signal.aborted) return 130;
    throw error;
  } finally {
    await community.close();
  }
}

class LocalCommunity {
  readonly #folder: string;
  readonly #failed = new AbortController();
  /** Aborted by the user, or with the error of a server or home that has exited. */
  readonly #signal: AbortSignal;
  readonly #services: ChildProcess[] = [];

  constructor(folder: string, signal: AbortSignal) {
    this.#folder = folder;
    this.#signal = AbortSignal.any([signal, this.#failed.signal]);
  }

  writeSite(role: Role, site: object): void {
    const folder = siteFolder(this.#environmentOf(role));
    makeFolder(folder);
    writeFileAtomic(path.join(folder, 'site.yaml'), stringify(site));
  }

  /** Starts a command that runs until {@link close}, or until this process ends. */
  start(role: Role, args: readonly string[]): ChildProcess {
    show(role, args);
    const child = this.#spawn(role, [...args, '--exit-on-stdin-close']);
    this.#services.push(child);
    child.stdout!.resume();
    void Promise.all([text(child.stderr!), once(child, 'exit')]).then(([output]) =>
      this.#failed.abort(failure(role, args, output)),
    );
    return child;
  }

  async firstLine(child: ChildProcess): Promise<string> {
    const lines = createInterface({ input: child.stdout! });
    const [line] = await this.#unlessFailed(once(lines, 'line', { signal: this.#signal }));
    return line as string;
  }

  async json<T>(role: Role, args: readonly string[]): Promise<T> {
    show(role, args);
    return JSON.parse(await this.#run(role, [...args, '--json'])) as T;
  }

  async follow(role: Role, args: readonly string[]): Promise<void> {
    show(role, args);
    await this.#run(role, args, (line) => tell(`     ${line}`));
  }

  /** A job that is submitted sooner would start on one home. */
  async untilHomesOffer(): Promise<void> {
    const environment = { ...process.env, ...this.#environmentOf('operator') };
    const operator = { json: true, runs: environment.HELIOTROPE_RUNS!, environment };
    const untilMs = performance.now() + OFFER_TIMEOUT_MS;
    while (performance.now() < untilMs) {
      const { machines } = await this.#unlessFailed(ask<MachineList>(operator, 'GET', '/v1/operator/machines'));
      if (machines.filter(({ isOnline }) => isOnline).length === HOMES.length) return;
      await this.#unlessFailed(sleep(POLL_MS, undefined, { signal: this.#signal }));
    }
    throw new HelioError('HELIO-5001', 'The homes have not offered their machines.', 'Run `heliotrope doctor`.');
  }

  /** Stops the homes before the server, which they would otherwise keep trying to reach. */
  async close(): Promise<void> {
    for (const child of this.#services.toReversed()) {
      if (child.exitCode !== null || child.signalCode !== null) continue;
      child.stdin!.end();
      await once(child, 'exit');
    }
  }

  /** @returns the command's standard output, unless `onLine` takes it */
  async #run(role: Role, args: readonly string[], onLine?: (line: string) => void): Promise<string> {
    const child = this.#spawn(role, args);
    if (onLine !== undefined) createInterface({ input: child.stdout! }).on('line', onLine);
    const outputs = Promise.all([onLine === undefined ? text(child.stdout!) : '', text(child.stderr!)]);
    try {
      const [status] = await this.#unlessFailed(once(child, 'close', { signal: this.#signal }));
      const [stdout, stderr] = await outputs;
      if (status !== 0) throw failure(role, args, stderr);
      return stdout;
    } finally {
      child.kill();
    }
  }

  #unlessFailed<T>(waiting: Promise<T>): Promise<T> {
    return waiting.catch((error: unknown) => Promise.reject(this.#failed.signal.reason ?? error));
  }

  #spawn(role: Role, args: readonly string[]): ChildProcess {
    return spawnSelf(args, 'pipe', this.#environmentOf(role));
  }

  /** The user's own login, market and runs must play no part. */
  #environmentOf(role: Role): NodeJS.ProcessEnv {
    const folder = path.join(this.#folder, role);
    const unset = ['TOKEN', 'MARKET', 'INVITATION', 'NAME', 'STATE'].map((name) => [`HELIOTROPE_${name}`, undefined]);
    return { ...Object.fromEntries(unset), HELIOTROPE_HOME: folder, HELIOTROPE_RUNS: path.join(folder, 'runs') };
  }
}

function show(role: Role, args: readonly string[]): void {
  const words = args.map((word) => (/^https?:\/\//.test(word) ? 'LINK' : word));
  tell(`   ${role}$ ${shellCommand(['heliotrope', ...words])}`);
}

const failure = (role: Role, [first, second]: readonly string[], output: string): HelioError =>
  new HelioError(
    'HELIO-5002',
    `The command \`heliotrope ${first} ${second}\` of ${role} has failed: ${output.trim().split('\n').slice(-4).join(' ')}`,
    'Run `heliotrope doctor` to check this machine.',
  );
