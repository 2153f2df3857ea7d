import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Summary } from '../../src/report/summary.ts';
import { type Figure, publish } from '../common/figures.ts';
import type { BenchOptions } from '../common/sections.ts';
import { dealPatients, type Hospital, type Shared } from './patients.ts';
import { federate, heliotrope } from './processes.ts';

/** Number of random data splits. A hospital holds out only 10 to 46 patients, too few for one split to be reliable. */
const SPLITS = 3;
const STEPS = 200;

/** Training settings shared by the local, pooled and federated runs. */
const TRAINING = {
  model: { architecture: 'mlp', hidden: [32] },
  batch: 16,
  inner: { optimizer: 'adamw', rate: 0.01, weightDecay: 0.1, dropout: 0 },
  stop: { steps: STEPS },
  evaluation: { everyMerges: STEPS },
};

/** Correct predictions and number of held-out patients at one hospital. */
interface Score {
  readonly right: number;
  readonly patients: number;
}

/** Four hospitals: test accuracy of local training, federated training and training on pooled data. `--only` takes split seeds. */
export async function hospital({ short, json, only }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const scores = new Map<string, Map<string, Score>>();
  const splits = Array.from({ length: short ? 1 : SPLITS }, (_, i) => i + 1);
  for (const seed of only.length > 0 ? only.map(Number) : splits) {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-hospital-'));
    try {
      await measure(folder, seed, scores);
    } finally {
      rmSync(folder, { recursive: true, force: true });
    }
  }
  const figures = [...scores].flatMap(([model, by]) => figuresOf(model, by));
  publish('hospital', startedAt, figures, json);
  draw(scores);
  return true;
}

/** Prints accuracy with one row per model and one column per hospital's held-out patients. */
function draw(scores: ReadonlyMap<string, ReadonlyMap<string, Score>>): void {
  const rows = [...scores].map(([model, by]) => [
    model,
    ...[...by.values(), sumOf(by)].map(({ right, patients }) => `${((100 * right) / patients).toFixed(1)} %`),
  ]);
  const [first] = scores.values();
  const heads = ['test accuracy by site', ...first!.keys(), 'all'];
  console.log('');
  for (const [name, ...cells] of [heads, ...rows])
    console.log(name!.padEnd(heads[0]!.length) + cells.map((cell) => cell.padStart(12)).join(''));
}

const sumOf = (by: ReadonlyMap<string, Score>): Score =>
  [...by.values()].reduce((sum, { right, patients }) => ({
    right: sum.right + right,
    patients: sum.patients + patients,
  }));

async function measure(folder: string, seed: number, scores: Map<string, Map<string, Score>>): Promise<void> {
  const shared = dealPatients(folder, seed);
  for (const run of await trainAll(folder, seed, shared)) {
    const by = scores.get(run) ?? new Map<string, Score>();
    scores.set(run, by);
    const tables = shared.hospitals.flatMap(({ heldOut }) => ['--data', heldOut]);
    const { files } = await heliotrope<Measured>(['eval', run, ...tables], folder);
    for (const [i, { accuracy, tokens }] of files.entries()) {
      const { name } = shared.hospitals[i]!;
      const before = by.get(name) ?? { right: 0, patients: 0 };
      by.set(name, { right: before.right + Math.round(accuracy * tokens), patients: before.patients + tokens });
    }
  }
}

/** Output of `heliotrope eval` for several tables. */
interface Measured {
  readonly files: readonly { readonly accuracy: number; readonly tokens: number }[];
}

/** @returns the names of the runs */
async function trainAll(folder: string, seed: number, { hospitals, examples }: Shared): Promise<readonly string[]> {
  const write = (name: string, table: readonly string[], more: object = {}, data: object = {}): string => {
    const run = {
      name,
      seed,
      ...TRAINING,
      data: { table, target: 'diagnosis', heldOut: 0.1, ...data },
      islands: 1,
      ...more,
    };
    writeFileSync(path.join(folder, `${name}.yaml`), JSON.stringify(run));
    return `${name}.yaml`;
  };
  const trained = async (name: string, of: readonly Hospital[]): Promise<string> => {
    console.error(`split ${seed}: ${name} …`);
    await heliotrope<Summary>(
      [
        'train',
        write(
          name,
          of.map(({ training }) => training),
        ),
      ],
      folder,
    );
    return name;
  };
  const runs: string[] = [];
  for (const each of hospitals) runs.push(await trained(`${each.name}-alone`, [each]));
  runs.push(await trained('pooled', hospitals));
  console.error(`split ${seed}: federated …`);
  const outer = { strategy: 'fedavg', innerSteps: 10, secureAggregation: { minSites: 3 } };
  const file = write('federated', [examples], { islands: hospitals.length, outer }, { private: true });
  mkdirSync(path.join(folder, 'home'), { recursive: true });
  await federate(
    file,
    hospitals.map(({ name, training }) => ({ name, data: [training] })),
    folder,
  );
  return [...runs, 'federated'];
}

function figuresOf(model: string, by: ReadonlyMap<string, Score>): readonly Figure[] {
  return [...by, ['all', sumOf(by)] as const].map(([name, { right, patients }]) => ({
    id: `hospital.${model}.${name}`,
    value: (100 * right) / patients,
    unit: '%',
    target: null,
    met: null,
    note: `${right} of ${patients} patients`,
  }));
}
