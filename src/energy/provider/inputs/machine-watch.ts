import type { ExplainedStatus, Reason } from '../../../exchange/protocol/status.ts';
import { childPids } from '../../../util/process-usage.ts';
import { type System, thisSystem } from '../../meters/machine/system.ts';
import type { Policy, SiteNow } from '../../policy/index.ts';
import { GpuWatch } from '../gpu/gpu-watch.ts';
import { gpuUseSampler } from '../gpu/process-use.ts';
import { deviceTemperatureC } from './device-temperature.ts';

const TEMPERATURE_MS = 5_000;
/** During other pauses nothing is read, because a query wakes a sleeping GPU. */
const WATCHED_PAUSES: ReadonlySet<string> = new Set<Reason>(['gpu-busy', 'too-hot', 'starts-soon']);

export type MachineNow = Pick<SiteNow, 'otherGpuUse' | 'deviceTemperatureC'>;

/** Polls the machine's temperature and the other programs on its GPU, as far as the policy needs them. */
export class MachineWatch {
  readonly #say: (sentence: string) => void;
  readonly #system: System;
  #gpu: GpuWatch | undefined;
  #temperatureC: number | undefined;
  #readMs = Number.NEGATIVE_INFINITY;
  #isReading = false;
  #hasWarned = false;

  constructor(say: (sentence: string) => void, system = thisSystem) {
    this.#say = say;
    this.#system = system;
  }

  get now(): MachineNow {
    return { otherGpuUse: this.#gpu?.lastUse, deviceTemperatureC: this.#temperatureC };
  }

  /** An island on the CPU does not compete for the GPU. */
  trainsOnGpu(vendor: string): void {
    const sample = gpuUseSampler(this.#system, vendor);
    const ownPids = (): readonly number[] => [process.pid, ...childPids()];
    this.#gpu = new GpuWatch({ sample, ownPids, nowMs: this.#system.clock, say: this.#say });
  }

  async poll(policy: Policy, pause: ExplainedStatus | null): Promise<void> {
    if (pause !== null && !WATCHED_PAUSES.has(pause.reason)) return;
    await Promise.all([
      policy.yieldGpu && this.#gpu?.poll(),
      policy.maxDeviceTemperatureC !== undefined && this.#readTemperature(),
    ]);
  }

  async #readTemperature(): Promise<void> {
    if (this.#isReading || this.#system.monotonicMs() - this.#readMs < TEMPERATURE_MS) return;
    [this.#isReading, this.#readMs] = [true, this.#system.monotonicMs()];
    this.#temperatureC = await deviceTemperatureC(this.#system);
    this.#isReading = false;
    if (this.#temperatureC !== undefined || this.#hasWarned) return;
    this.#hasWarned = true;
    this.#say('policy.maxDeviceTemperatureC has no effect, because no temperature sensor can be read');
  }
}
