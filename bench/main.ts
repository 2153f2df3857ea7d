/** `npm run bench NAME -- [--short] [--json FILE]`: produces every figure that the docs quote. */
import { parseArgs } from 'node:util';
import { classifiers } from './classifiers/index.ts';
import { clusters } from './clusters/index.ts';
import { standardName } from './common/aliases.ts';
import { removedBench, runWithRace } from './common/replaced.ts';
import type { BenchOptions } from './common/sections.ts';
import { community } from './community/index.ts';
import { coordinator } from './coordinator/index.ts';
import { dashboard } from './dashboard/index.ts';
import { data } from './data/index.ts';
import { energy } from './energy/index.ts';
import { engine } from './engine/index.ts';
import { federated } from './federated/index.ts';
import { flagship } from './flagship/index.ts';
import { gap } from './gap/index.ts';
import { gpu } from './gpu/index.ts';
import { gpuTrace } from './gpu-trace/index.ts';
import { island } from './island/index.ts';
import { large } from './large/index.ts';
import { memory } from './memory/index.ts';
import { codecs } from './merge/codecs.ts';
import { network } from './network/index.ts';
import { link } from './network/link.ts';
import { pretraining } from './pretraining/index.ts';
import { quality } from './quality/index.ts';
import { race } from './race/index.ts';
import { rl } from './rl/index.ts';
import { scaling } from './scaling/index.ts';
import { tables } from './tables/index.ts';
import { utilization } from './utilization/index.ts';
import { verification } from './verification/index.ts';

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    short: { type: 'boolean', default: false },
    json: { type: 'string' },
    profile: { type: 'boolean', default: false },
    only: { type: 'string', multiple: true, default: [] },
    data: { type: 'string' },
    rule: { type: 'string' },
    seed: { type: 'string', default: '1' },
    row: { type: 'string' },
    repeats: { type: 'string', multiple: true, default: [] },
    set: { type: 'string', multiple: true, default: [] },
    baselines: { type: 'string' },
    'one-seed': { type: 'boolean', default: false },
  },
});
const options = { short: values.short, json: values.json, data: values.data, only: values.only.map(standardName) };
const { row, rule, profile } = values;
/** A benchmark returns false, for exit status 1, only if it could not measure. It prints a missed target as such. */
const benches: Readonly<Record<string, (options: BenchOptions) => Promise<boolean>>> = {
  classifiers: () => classifiers({ ...options, row, set: values.set }),
  clusters,
  codecs,
  community: () => community({ ...options, seed: Number(values.seed) }),
  coordinator,
  dashboard,
  data,
  energy,
  engine: () => engine({ ...options, profile }),
  federated,
  flagship,
  gap: () => gap({ ...options, set: values.set, baselines: values.baselines, oneSeed: values['one-seed'] }),
  gpu,
  'gpu-trace': gpuTrace,
  island,
  large,
  link,
  memory,
  network,
  pretraining,
  quality: () => quality({ ...options, row, oneSeed: values['one-seed'] }),
  race: (given) => race({ ...given, row, repeats: values.repeats }),
  rl,
  scaling,
  tables,
  utilization,
  verification,
};
const name = standardName(positionals[0] ?? '');
const bench = removedBench(rule === undefined ? name : `${name} --rule`) ?? benches[name];
if (bench === undefined) {
  console.error(`Usage: npm run bench NAME -- [--short] [--json FILE] [options]

NAME is one of ${Object.keys(benches).join(', ')}.

Options:
  --only PART    Run only this part; may be repeated. PART is a model for engine and memory, a table for tables,
                 a task or a half (tuning, held-out) for gap, and otherwise a section. An unknown section lists them.
  --profile      engine: print the time per operator.
  --data FOLDER  energy: use the real traces in this folder. gpu: use its base/ and chats.jsonl, or write them there.
  --row PATTERN  quality: run only the rows whose name matches. race, classifiers: the same for the trials of --only tuning.
  --repeats N    race: timed runs of each side (default: 3). SECTION=N sets those of one section; may be repeated.
  --seed N       community: the seed of the jobs and faults.
  --one-seed     gap, quality: run only the first seed.
  --set KEY=VALUE
                 gap: override a key of the island runs' run files; may be repeated.
                 classifiers: with --only tuning, each is a trial, as JSON with sections of the run file.
  --baselines VERSION
                 gap: compare with the stored baselines of other sources. Each run prints its version.`);
  process.exitCode = 2;
} else process.exitCode = (await runWithRace(name, bench, benches.race!, options)) ? 0 : 1;
