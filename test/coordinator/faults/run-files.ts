import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import type { RunSettings } from '../../../src/coordinator/core/state.ts';
import { settingsOf } from '../../../src/coordinator/run/prepare/coordinator-settings.ts';
import { prepareExternal } from '../../../src/coordinator/run/prepare/external/prepare-external.ts';
import { type PreparedRun, prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { writeSafetensors } from '../../../src/ml/tensor/safetensors-file.ts';
import { inMemory } from '../../../src/ml/tensor/tensor-source.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { BATCH, examplesOf, HIDDEN, INPUTS, initialWeights, PARAMETERS } from './network.ts';

/** The run files of simulated runs. The product resolves and checks them, and derives the coordinator's settings. */

export interface RunFile {
  readonly kind: 'public' | 'private' | 'federated';
  readonly isOwnLoop: boolean;
  /** The planned number of islands. */
  readonly islands: number;
  /** Further keys, each merged with those of its section. */
  readonly keys?: Readonly<Record<string, object>>;
}

export const STEPS = 600;
export const INNER_STEPS = 20;
export const COMMON = { classes: [0, 1, 2, 3], noise: 1, shift: 0 };

export const FOLDER = mkdtempSync(path.join(tmpdir(), 'heliotrope-faults-'));
process.once('exit', () => rmSync(FOLDER, { recursive: true, force: true }));

const rows = examplesOf(COMMON, 3_000, seededRandom(1)).map(({ features, label }) => `${features.join()},c${label}`);
const header = [...Array.from({ length: INPUTS }, (_, i) => `x${i}`), 'label'].join();
for (const [name, own] of Object.entries({ table: rows.slice(300), reference: rows.slice(0, 300) }))
  writeFileSync(path.join(FOLDER, `${name}.csv`), [header, ...own, ''].join('\n'));
const WEIGHTS = path.join(FOLDER, 'initial.safetensors');
writeSafetensors(WEIGHTS, new Map([['weights', inMemory([PARAMETERS], initialWeights())]]));

/** The islands of the simulation do not quantize, and take rounds of one length. Sites mask only if `keys` say so. */
function textOf({ kind, isOwnLoop, islands, keys = {} }: RunFile): string {
  const isFederated = kind === 'federated';
  const table = { table: 'table.csv', target: 'label', numericEncoding: 'standard', private: isFederated };
  const sections: Record<string, object> = {
    model: isOwnLoop ? { architecture: 'external', unit: 'examples' } : { hidden: [HIDDEN] },
    ...(isOwnLoop ? {} : { data: table }),
    outer: {
      innerSteps: INNER_STEPS,
      ...(isFederated ? { strategy: 'fedavg', secureAggregation: false } : { upCodec: 'f32', downCodec: 'f32' }),
    },
    stop: isOwnLoop || isFederated ? { steps: STEPS } : { totalSteps: STEPS * islands },
    ...(kind === 'public' && { publish: { page: {} } }),
  };
  for (const [name, section] of Object.entries(keys)) sections[name] = { ...sections[name], ...section };
  return JSON.stringify({ islands, ...(isOwnLoop ? {} : { batchSize: BATCH }), ...sections });
}

const prepare = async (file: RunFile): Promise<PreparedRun> => {
  const job = resolveRunFile(textOf(file), 'simulated.yaml', FOLDER);
  return file.isOwnLoop
    ? prepareExternal(job, FOLDER, { place: WEIGHTS, origin: 'parameters' })
    : prepareRun(job, FOLDER);
};

export interface SimulatedSetup {
  readonly settings: RunSettings;
  /** The run with the simulation's network as its model. */
  readonly prepared: PreparedRun;
}

const setups = new Map<string, Promise<SimulatedSetup>>();
let network: Promise<PreparedRun> | undefined;

/** The setup of `heliotrope serve` for a run file. */
export function setupOf(file: RunFile): Promise<SimulatedSetup> {
  const open = async (): Promise<SimulatedSetup> => {
    network ??= prepare({ kind: 'private', isOwnLoop: true, islands: 1 });
    const run = await prepare(file);
    const settings = settingsOf(run, { gatherS: 3_600, leaseS: 20, waitsForIslands: true, isOpen: true });
    return { settings, prepared: { ...(await network), job: run.job } };
  };
  const source = textOf(file);
  if (!setups.has(source)) setups.set(source, open());
  return setups.get(source)!;
}
