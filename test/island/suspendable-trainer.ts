import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { prepareData } from '../../src/data/preparation/prepare-data.ts';
import { pack } from '../../src/exchange/outer/fragments/fragments.ts';
import { EngineHolder } from '../../src/island/node/suspension/engine-holder.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';
import { fragmentsOf, modelOf, momentumFragmentsOf } from '../../src/ml/layout/layout.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import type { EngineChoice } from '../../src/ml/pytorch/engine-choice.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';

export const newFlag = () => new Int32Array(new SharedArrayBuffer(4));

/** A trainer for a small table, whose engine can be suspended as on a provider's island. */
export async function suspendableTrainer(
  folder: string,
  settings: object,
  { engine = { kind: 'embedded' } as EngineChoice, isPaused = false, flag = newFlag() } = {},
) {
  const rows = path.join(folder, 'rows.csv');
  writeFileSync(rows, ['x,y', ...Array.from({ length: 400 }, (_, i) => `${i * i},${i % 3}`), ''].join('\n'));
  const run = {
    data: { table: rows, target: 'y', private: true },
    model: { architecture: 'mlp', hidden: [8, 8] },
    batch: 16,
    islands: 1,
    stop: { steps: 100 },
    ...settings,
  };
  const job = resolveJob(parseRunFile(JSON.stringify(run), 'rows.yaml'), 'rows');
  const { preparation } = await prepareData(job, folder);
  if (preparation.kind === 'text') throw new TypeError('a table');
  const model = modelOf(job, { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs });
  const fragments = [...fragmentsOf(model, job.outer, []), ...momentumFragmentsOf(model, job.outer, job.inner)];
  const initial = pack(fragments[0]!, initializeParameters(parametersOf(model), 1));
  const platform = new NodeTrainerPlatform();
  flag[0] = Number(isPaused);
  const holder = new EngineHolder(flag, platform);
  const starts: string[] = [];
  platform.useEngine(engine);
  platform.started = ({ name }) => starts.push(name);
  platform.mustYield = holder.mustYield;
  platform.suspendable = (request, start) => holder.open(request, start);
  const trainer = new LocalTrainer(platform);
  const access = { kind: 'own', paths: [rows] } as const;
  const data = { access, offer: { kind: 'private' }, shard: { index: 0, count: 1 }, evaluates: true } as const;
  const place = { run: 'rows', island: 'attic', stateFolder: path.join(folder, 'attic'), base: null } as const;
  const machine = { threads: 1, device: 'cpu', preparation: JSON.stringify(preparation) } as const;
  const globals = [initial, ...fragments.slice(1).map(({ elements }) => new Float32Array(elements))];
  await trainer.prepare({ ...place, ...machine, job, fragments, data }, globals);
  await trainer.skipTo(0);
  const steps = async (count: number): Promise<void> => {
    for (let done = 0; done < count;) if ((await trainer.step()) !== null) done++;
  };
  return { trainer, holder, platform, flag, starts, steps };
}
