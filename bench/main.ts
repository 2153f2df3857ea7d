/** `npm run bench NAME -- [--short] [--json FILE]`: produces every figure that the docs quote. */
import { parseArgs } from 'node:util';
import { coordinator } from './coordinator/index.ts';
import { dashboard } from './dashboard/index.ts';
import { delivery } from './data/delivery.ts';
import { data } from './data/index.ts';
import { energy } from './energy/index.ts';
import { engine } from './engine/index.ts';
import { sampling } from './engine/sampling.ts';
import { hospital } from './federated/hospital.ts';
import { federated } from './federated/index.ts';
import { peers } from './federated/peers.ts';
import { flagship } from './flagship/index.ts';
import { island } from './island/index.ts';
import { market } from './market/index.ts';
import { sizes } from './memory/index.ts';
import { codecs } from './merge/codecs.ts';
import { robust } from './merge/robust.ts';
import { planet } from './network/index.ts';
import { link } from './network/link.ts';
import { quality } from './quality/index.ts';
import { compareRule } from './quality/rule.ts';
import { rl } from './rl/index.ts';
import { scale } from './scale/index.ts';
import { finetune } from './sft/finetune.ts';
import { sft } from './sft/index.ts';
import { rates } from './sft/rates.ts';
import { torch } from './torch/index.ts';

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    short: { type: 'boolean', default: false },
    json: { type: 'string' },
    profile: { type: 'boolean', default: false },
    only: { type: 'string', multiple: true, default: [] },
    data: { type: 'string' },
    rule: { type: 'string' },
    row: { type: 'string' },
    'one-seed': { type: 'boolean', default: false },
  },
});
const common = { short: values.short, json: values.json };
const benches: Readonly<Record<string, () => Promise<boolean>>> = {
  energy: () => energy({ ...common, only: values.only, data: values.data }),
  engine: () => engine({ ...common, profile: values.profile, only: values.only }),
  codecs: () => codecs(common),
  coordinator: () => coordinator({ ...common, only: values.only }),
  dashboard: () => dashboard(common),
  data: () => data(common),
  delivery: () => delivery(common),
  federated: () =>
    values.only.includes('peers')
      ? peers({ ...common, only: values.only })
      : federated({ ...common, only: values.only }),
  finetune: () => finetune(common),
  flagship: () => flagship(common),
  hospital: () => hospital({ ...common, only: values.only }),
  island: () => island({ ...common, only: values.only }),
  link: () => link({ ...common, only: values.only }),
  market: () => market({ ...common, only: values.only }),
  planet: () => planet({ ...common, only: values.only }),
  quality: () =>
    values.rule === undefined
      ? quality({ ...common, only: values.only, row: values.row, oneSeed: values['one-seed'] })
      : compareRule(values.rule, values.json),
  rates: () => rates({ ...common, row: values.row }),
  rl: () => rl({ ...common, only: values.only }),
  robust: () => robust(common),
  sampling: () => sampling(common),
  scale: () => scale(common),
  sft: () => sft(common),
  sizes: () => sizes({ ...common, only: values.only }),
  torch: () => torch({ ...common, only: values.only }),
};
const bench = benches[positionals[0] ?? ''];
if (bench === undefined) {
  console.error(`Usage: npm run bench NAME -- [--short] [--json FILE] [options]

NAME is one of ${Object.keys(benches).join(', ')}.

Options:
  --only PART    Run only this part; may be repeated. PART is a model for engine and sizes, a split seed for
                 hospital, a section for quality, energy, island, link, planet, coordinator, torch, rl and market, and
                 one of peers, iid, shards, skew, stragglers, clients or epsilon for federated.
  --profile      engine: print the time per operator.
  --data FOLDER  energy: use the real traces in this folder.
  --row PATTERN  quality, rates: run only the rows whose name matches.
  --one-seed     quality: run only the first seed of each row.
  --rule NAME    quality: compare one averaging rule or outer optimizer with the default.`);
  process.exitCode = 2;
} else process.exitCode = (await bench()) ? 0 : 1;
