import { readFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { HelioError } from '../../../util/errors.ts';
import type { Origin } from '../../figure.ts';
import { type Meter, type Outcome, QUANTITY_UNITS, type Quantity } from '../core/reading.ts';
import { amdGpuPowers } from './amdgpu.ts';
import { modelledPower, type RatedPower, ratedPower } from './load-model.ts';
import { NVIDIA_QUERY, nvidiaDriverGpus, parseNvidia } from './nvidia.ts';
import { readPowerSupply } from './power-supply.ts';
import { POWERMETRICS, POWERMETRICS_REMEDY, parsePowermetrics } from './powermetrics.ts';
import { findZones, powerBetween, type RaplSample, sampleZones } from './rapl.ts';
import { type System, thisSystem } from './system.ts';

const NAME = 'this machine';
const STALE_MS = 60_000;
/** The first poll has no previous sample, so it takes two, this far apart. */
const FIRST_SAMPLE_MS = 500;
/** Retry interval for a command that has never succeeded: a driver may load late, and sudo logs every refusal. */
const RETRY_MS = 60_000;

interface Power {
  readonly watts: number;
  readonly origin: Origin;
}
interface Load {
  readonly busyMs: number;
  readonly totalMs: number;
}

/**
 * The machine's built-in power meter. CPU power comes from RAPL on Linux or powermetrics on macOS; otherwise from
 * battery discharge on a laptop, or from a utilization model. GPU power is added if available. Only battery discharge
 * includes the mainboard, disks, fans and power supply. CPU power is the mean since the previous poll.
 */
export function machineMeter(system: System = thisSystem): Meter {
  const zones = findZones(system.root);
  let sample: RaplSample | undefined;
  let load: Load | undefined;
  let rated: RatedPower | undefined;
  /** The highest number of GPUs that nvidia-smi has listed. */
  let nvidiaGpus = 0;
  const nvidiaSmi = retriedRarely(system, async () => {
    const gpus = parseNvidia((await system.run('nvidia-smi', NVIDIA_QUERY)) ?? '');
    return gpus.length === 0 ? undefined : gpus;
  });
  const powermetrics = retriedRarely(system, () => system.run('sudo', POWERMETRICS));

  /** Reads CPU power from the RAPL energy counters. @returns the reason as a string if they are unusable */
  const byRapl = async (): Promise<Power | string> => {
    const before = sample ?? sampleZones(zones, system.monotonicMs());
    if (sample === undefined) await sleep(FIRST_SAMPLE_MS);
    sample = sampleZones(zones, system.monotonicMs());
    const watts = powerBetween(zones, before, sample);
    const names = zones.map(({ name }) => name).join(', ');
    if (watts === undefined) return 'RAPL, which was reset or polled too rarely';
    // Some virtual machines show counters that never move.
    if (watts === 0) return 'RAPL, whose counters do not advance';
    return { watts, origin: { quality: 'measured', method: `RAPL ${names}` } };
  };

  const byLoad = async (insteadOf: string | undefined): Promise<Power> => {
    const before = load ?? system.processor();
    if (load === undefined) await sleep(FIRST_SAMPLE_MS);
    const { model, threads, busyMs, totalMs } = system.processor();
    load = { busyMs, totalMs };
    rated ??= ratedPower(tdpTable(), model, threads);
    const share = totalMs > before.totalMs ? (busyMs - before.busyMs) / (totalMs - before.totalMs) : 1;
    return {
      watts: modelledPower(rated.tdpW, share),
      origin: {
        quality: 'modelled',
        method: `TDP·(0.1 + 0.9·load³) at ${Math.round(share * 100)} % load, ${rated.from}`,
        ...(insteadOf === undefined ? {} : { insteadOf }),
      },
    };
  };

  const cpuPower = async (dischargeW: number | undefined): Promise<Power & { readonly whole?: true }> => {
    let insteadOf: string | undefined;
    if (zones.length > 0) {
      try {
        const power = await byRapl();
        if (typeof power !== 'string') return power;
        insteadOf = power;
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        insteadOf = `${error.what} ${error.remedy}`;
      }
    }
    if (system.platform === 'darwin') {
      const output = await powermetrics();
      const watts = parsePowermetrics(output ?? '');
      if (watts !== undefined && watts > 0) return { watts, origin: { quality: 'measured', method: 'powermetrics' } };
      insteadOf =
        output === undefined
          ? `powermetrics, which requires root. ${POWERMETRICS_REMEDY}`
          : 'powermetrics, whose output has no power in a known format';
    }
    if (dischargeW !== undefined)
      return { watts: dischargeW, origin: { quality: 'measured', method: 'discharge of its battery' }, whole: true };
    return byLoad(insteadOf);
  };

  const computePower = async (dischargeW: number | undefined): Promise<Power> => {
    const processor = await cpuPower(dischargeW);
    if (processor.whole === true) return processor;
    const all = (await nvidiaSmi()) ?? [];
    nvidiaGpus = Math.max(nvidiaGpus, all.length);
    if (nvidiaGpus > 0 && all.length === 0)
      throw new HelioError(
        'HELIO-6101',
        'nvidia-smi has stopped responding.',
        'Run nvidia-smi manually to see the error.',
      );
    const silent = all.filter(({ powerW }) => powerW === undefined);
    const { quality, method, insteadOf } = processor.origin;
    const methods = all.map(({ index, name, powerW, limitW }) => {
      if (powerW !== undefined) return `nvidia-smi GPU ${index} (${name})`;
      return limitW === undefined
        ? `without GPU ${index} (${name}), which reports no power`
        : `limit of GPU ${index} (${name})`;
    });
    const unlisted = Math.max(nvidiaGpus, nvidiaDriverGpus(system.root)) - all.length;
    if (unlisted > 0) methods.push(`without ${unlisted} GPU that nvidia-smi does not list`);
    const amd = amdGpuPowers(system.root);
    methods.push(...amd.map((powerW, i) => (powerW === undefined ? `without AMD GPU ${i}` : `amdgpu GPU ${i}`)));
    const gpuWatts = [...all.map(({ powerW, limitW }) => powerW ?? limitW), ...amd];
    const watts = gpuWatts.reduce<number>((sum, each) => sum + (each ?? 0), processor.watts);
    return {
      watts,
      origin: {
        quality: silent.length > 0 || unlisted > 0 || amd.includes(undefined) ? 'assumed' : quality,
        method: [method, ...methods].join(' + '),
        ...(insteadOf === undefined ? {} : { insteadOf }),
      },
    };
  };

  const supplied = readPowerSupply(system.root);
  const quantities: readonly Quantity[] = [
    'compute-power',
    ...(supplied.chargePercent === undefined ? [] : (['backup-charge'] as const)),
    ...(supplied.mains === undefined ? [] : (['mains'] as const)),
  ];

  return {
    name: NAME,
    quantities,
    staleAfterMs: STALE_MS,
    async read() {
      const { mains, chargePercent, dischargeW } = readPowerSupply(system.root);
      const outcomes: Outcome[] = [];
      const add = (quantity: Quantity, value: number, origin: Origin): void => {
        const reading = { quantity, value, unit: QUANTITY_UNITS[quantity], atMs: system.clock(), origin };
        outcomes.push({ ok: true, quantity, reading });
      };
      try {
        const { watts, origin } = await computePower(dischargeW);
        add('compute-power', watts, origin);
      } catch (error) {
        const problem =
          error instanceof HelioError
            ? error
            : new HelioError('HELIO-6102', `${NAME}: ${String(error).slice(0, 200)}.`, 'Report this.');
        outcomes.push({ ok: false, quantity: 'compute-power', problem });
      }
      const supply = { quality: 'measured', method: 'power supply of the system' } as const;
      const gone = (quantity: Quantity): Outcome => ({
        ok: false,
        quantity,
        problem: new HelioError(
          'HELIO-6101',
          `${NAME} no longer reports ${quantity}.`,
          'Check whether its battery was removed.',
        ),
      });
      if (quantities.includes('backup-charge')) {
        if (chargePercent === undefined) outcomes.push(gone('backup-charge'));
        else add('backup-charge', chargePercent, supply);
      }
      if (quantities.includes('mains')) {
        if (mains === undefined) outcomes.push(gone('mains'));
        else add('mains', mains ? 1 : 0, supply);
      }
      return outcomes;
    },
    async close() {},
  };
}

/** Throttles `read` to once per {@link RETRY_MS} until its first result. */
function retriedRarely<T>(system: System, read: () => Promise<T | undefined>): () => Promise<T | undefined> {
  let hasAnswered = false;
  let triedMs = Number.NEGATIVE_INFINITY;
  return async () => {
    if (!hasAnswered && system.monotonicMs() - triedMs < RETRY_MS) return undefined;
    triedMs = system.monotonicMs();
    const result = await read();
    hasAnswered ||= result !== undefined;
    return result;
  };
}

const tdpTable = (): string =>
  readFileSync(path.resolve(import.meta.dirname, '../../../../data/meters/cpu-tdp.csv'), 'utf8');
