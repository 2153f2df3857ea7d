/**
 * Two equal fine-tuning jobs, each on the PyTorch islands of three providers: one in bfloat16, one with a 4-bit base, and
 * one that cheats in the first job and is honest in the second.
 */
import { createHash } from 'node:crypto';
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { HostedJob } from '../../src/api/schemas/community.ts';
import { findingsIn } from '../../src/coordinator/run/verification/findings-file.ts';
import { readStoredSummary } from '../../src/coordinator/run-folder/summary-file.ts';
import type { ParticipantView } from '../../src/market/server/schema.ts';
import type { Figure } from '../common/figures.ts';
import { PRINTED } from '../common/printed-phrases.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { Audit } from './audit.ts';
import { Machine, type World, waitFor } from './machine.ts';
import type { Network } from './network.ts';
import { SERVER_URL, Server } from './server.ts';
import { Tenant } from './tenant.ts';

const BOOKS = path.resolve(import.meta.dirname, '../../data');
const CACHE = path.resolve(import.meta.dirname, '../../.heliotrope/bench');
const LINK = { bitsPerS: 20e6, roundTripMs: 40, loss: 0 };
const TIMEOUT_MS = 1_200_000;
const MAX_LOSS_GAP_PERCENT = 1;

const BRIEF_REPORTS = { evaluation: { tokens: 512 }, sample: { tokens: 4 } };
/** NF4 quantizes blocks of 64 weights. */
const BASE = {
  name: 'base',
  model: { architecture: 'llama', layers: 2, width: 64 },
  data: 'persuasion.txt',
  tokenizer: { vocabularySize: 512 },
  sequenceLength: 64,
  islands: 1,
  stop: { steps: 300 },
};
const BASE_FILES = ['config.json', 'model.safetensors', 'tokenizer.json'];
/** The host accepts a 4-bit base of this size only if the run file allows it. */
const JOB = {
  model: { base: './base', lora: { rank: 8 }, quantization: 'nf4' },
  data: 'train.txt',
  sequenceLength: 64,
  batchSize: 8,
  islands: 3,
  stop: { steps: 80 },
  ...BRIEF_REPORTS,
};
const TRAINING_CHARS = 600_000;
const TEST_CHARS = 100_000;

type Device = 'bfloat16' | 'nf4' | 'cheat';

/** A home behind NAT, whose device `device/sitecustomize.py` emulates. */
class Provider {
  readonly machine: Machine;
  readonly #plansFile: string;

  constructor(device: Device, namespace: string, world: World) {
    this.#plansFile = path.join(world.folder, `${device}.plans`);
    this.machine = new Machine(device, namespace, world, {
      PYTHONPATH: path.join(import.meta.dirname, 'device'),
      BENCH_DEVICE: device,
      BENCH_PLANS_FILE: this.#plansFile,
    });
    const site = ['--name', device, '--town', 'Berlin', '--pv-peak', 'none', '--mode', 'always', '--yes'];
    this.machine.start([
      'provide',
      '--market',
      SERVER_URL,
      '--threads',
      '1',
      '--price',
      '1',
      '--engine',
      'pytorch',
      ...site,
    ]);
  }

  /** The precision and base format of each of its islands. */
  get plans(): readonly string[] {
    const lines = existsSync(this.#plansFile) ? readFileSync(this.#plansFile, 'utf8').trim().split('\n') : [];
    return lines.map((line) => line.replace(/, micro-batches.*/, ''));
  }

  async account(): Promise<ParticipantView> {
    return JSON.parse(await this.machine.heliotrope('market', 'status', '--market', SERVER_URL, '--json'));
  }
}

async function until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
  if (!(await waitFor(isDone, TIMEOUT_MS))) throw new Error(`Timed out waiting until ${what}.`);
  console.error(`  after ${process.uptime().toFixed(0)} s: ${what}`);
}

/** Pretrains the base on one novel, unless it is cached, and writes the job, which fine-tunes it on another. */
async function prepare({ machine }: Tenant): Promise<void> {
  const write = (name: string, text: string): void => writeFileSync(path.join(machine.folder, name), text);
  const book = readFileSync(path.join(BOOKS, 'moby-dick/moby-dick.txt'), 'utf8');
  write('train.txt', book.slice(0, TRAINING_CHARS));
  write('test.txt', book.slice(TRAINING_CHARS, TRAINING_CHARS + TEST_CHARS));
  write('job.json', JSON.stringify(JOB));
  const cached = path.join(
    CACHE,
    `base-${createHash('sha256').update(JSON.stringify(BASE)).digest('hex').slice(0, 12)}`,
  );
  if (!BASE_FILES.every((name) => existsSync(path.join(cached, name)))) {
    write('base.json', JSON.stringify({ ...BASE, data: path.join(BOOKS, 'austen', BASE.data), ...BRIEF_REPORTS }));
    await machine.heliotrope('train', 'base.json', '--engine', 'embedded');
    for (const name of BASE_FILES) cpSync(path.join(machine.folder, 'runs/base', name), path.join(cached, name));
  }
  cpSync(cached, path.join(machine.folder, 'base'), { recursive: true });
}

export async function measureVerification(network: Network, base: World): Promise<readonly Figure[]> {
  const python = findPyTorch();
  if (python === undefined) throw new Error('This section needs PyTorch with bitsandbytes: run `npm run pytorch`.');
  const settings = { HELIOTROPE_PYTHON: python, HELIOTROPE_THREADS: '1' };
  const world = { ...base, environment: { ...base.environment, ...settings } };
  const server = await Server.start(network, world);
  const start = async (device: Device) => new Provider(device, (await network.addHome(device, LINK)).namespace, world);
  const [bfloat16, nf4, cheat] = [await start('bfloat16'), await start('nf4'), await start('cheat')];
  const tenant = await Tenant.logIn('tenant', server, network, world);
  await prepare(tenant);
  await until('all providers are on offer', () =>
    [bfloat16, nf4, cheat].every(({ machine }) => machine.log.includes(PRINTED.offered.phrase)),
  );
  const folderOf = ({ id }: HostedJob): string => path.join(server.runsFolder, id);
  const ended = async (job: HostedJob): Promise<HostedJob> => {
    const { name } = job;
    await until(`${name} is trained`, () => existsSync(path.join(folderOf(job), 'summary.json')));
    const latest = async () => (await tenant.jobs()).find(({ id }) => id === job.id)!;
    await until(`${name} is settled`, async () => (await latest()).endedAtS !== null);
    return latest();
  };

  const affected = await ended(await tenant.submitFile('job.json', 'affected'));
  const cheatsAccount = await cheat.account();
  const undisturbed = await ended(await tenant.submitFile('job.json', 'undisturbed'));

  const jobs = [affected, undisturbed];
  const findingsOf = ({ machine }: Provider, job: HostedJob) =>
    Object.values(findingsIn(folderOf(job)).islands).filter(({ island }) => island.startsWith(machine.name));
  async function honest(provider: Provider, plan: string): Promise<Figure> {
    const { funds, leases } = await provider.account();
    const findings = jobs.flatMap((job) => findingsOf(provider, job));
    const passed = findings.reduce((sum, { stood }) => sum + stood, 0);
    const isVerified = findings.every(({ method, refuted }) => method === 'steps' && refuted === null) && passed > 0;
    const earnedMicro = leases.reduce((sum, each) => sum + each.billedMicro + (each.withheldMicro ?? 0), 0);
    const value = (100 * funds.availableMicro) / Math.max(1, earnedMicro);
    return {
      id: `community.verification.${provider.machine.name}`,
      value,
      unit: '% paid',
      target: 'verified, 100 % paid',
      met: isVerified && value === 100 && provider.plans.every((each) => each === plan),
      note: `${[...new Set(provider.plans)].join(' and ')}; ${passed} checks passed; tokens by job: ${jobs.map((job) => findingsOf(provider, job).reduce((sum, each) => sum + (each.payableTokens ?? 0), 0)).join(', ')}`,
    };
  }
  function caught(): Figure {
    const { funds, leases } = cheatsAccount;
    const isRefuted = findingsOf(cheat, affected).some(({ refuted }) => refuted !== null);
    const withheldMicro = leases.reduce((sum, each) => sum + (each.withheldMicro ?? 0), 0);
    const { rollbacks = [] } = readStoredSummary(folderOf(affected))!;
    const undone = rollbacks.map(({ fromStep, toStep }) => `from step ${fromStep} to ${toStep}`).join(', ');
    return {
      id: 'community.verification.cheat',
      value: funds.availableMicro / 1e6,
      unit: 'credits',
      target: 'caught, 0 paid',
      met: isRefuted && leases.every((each) => each.billedMicro === 0) && funds.availableMicro === 0,
      note: `${isRefuted ? 'caught' : 'not caught'}; ${withheldMicro / 1e6} credits withheld; rollback ${undone || 'none'}`,
    };
  }
  /** In float32 and on text that no job has seen, because the islands validate in their own arithmetic. */
  async function testLossOf(model: string): Promise<number> {
    const options = ['--data', 'test.txt', '--sequence-length', `${JOB.sequenceLength}`, '--device', 'cpu', '--json'];
    return (JSON.parse(await tenant.machine.heliotrope('eval', `./${model}`, ...options)) as { loss: number }).loss;
  }
  async function lossGap(): Promise<Figure> {
    await Promise.all(jobs.map((job) => tenant.download(job)));
    const [loss, reference, initial] = await Promise.all([
      testLossOf(affected.name),
      testLossOf(undisturbed.name),
      testLossOf('base'),
    ]);
    const value = 100 * (loss / reference - 1);
    return {
      id: 'community.verification.loss-gap',
      value,
      unit: '%',
      target: `within ${MAX_LOSS_GAP_PERCENT} %`,
      met: Math.abs(value) <= MAX_LOSS_GAP_PERCENT && jobs.every(({ state }) => state === 'succeeded'),
      note: `test loss ${loss.toFixed(4)} against ${reference.toFixed(4)}; the base has ${initial.toFixed(4)}`,
    };
  }
  async function audited(): Promise<Figure> {
    const { faults, merges } = await new Audit(server).findings(jobs);
    for (const fault of faults) console.error(fault);
    const note = `${merges} merges; the jobs cost ${jobs.map(({ spentMicro }) => spentMicro / 1e6).join(' and ')} credits`;
    const value = faults.length;
    return { id: 'community.verification.lost', value, unit: 'faults', target: '0', met: value === 0, note };
  }
  const figures = [
    await honest(bfloat16, 'bfloat16'),
    await honest(nf4, 'float32, nf4 base'),
    caught(),
    await lossGap(),
    await audited(),
  ];
  for (const { machine } of [server, bfloat16, nf4, cheat]) machine.cutPower();
  return figures;
}
