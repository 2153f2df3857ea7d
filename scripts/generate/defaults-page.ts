/** docs/reference/defaults.md. Every value comes from resolving a run file, or from the function that a run calls. */
import { TWO_BIT_COMPATIBLE_KEYS } from '../../src/coordinator/config/defaults/outer-defaults.ts';
import { MAX_SMALL_ROWS, MIN_TUNED_ROWS } from '../../src/coordinator/config/defaults/table-size-defaults.ts';
import { keyLabel } from '../../src/coordinator/config/key-names.ts';
import { elasticInnerSteps, GAIN_EXPONENT, pretrainingRates } from '../../src/exchange/outer/elastic.ts';
import { totalStepsOf } from '../../src/exchange/protocol/run-file/job.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { ENCODER_TYPES, MODEL_TYPES, TRANSFORMERS_VERSION } from '../../src/ml/models/model-types.ts';
import { integer } from '../../src/util/format.ts';
import { BASE, countedJobOf, jobOf, LORA, RL, recordsJobOf, TABLE, tableJobOf } from './example-jobs.ts';
import { code, item, page, table, wrap } from './markdown.ts';

type Rows = readonly (readonly string[])[];

const section = (title: string, text: string, header: readonly string[], rows: Rows): readonly string[] => [
  `## ${title}`,
  wrap(text),
  table(header, rows),
];

const codeList = (names: Iterable<string>): string => [...names].map(code).join(', ');

function valueText(value: unknown): string {
  if (typeof value === 'string' || typeof value === 'boolean') return code(value);
  if (Array.isArray(value)) return value.join(', ');
  if (typeof value === 'number') return value >= 1_000 ? integer(value) : String(Number(value.toPrecision(3)));
  const groups = Object.entries(value as object).filter(([, each]) => each !== 0);
  return groups.map(([group, each]) => `${each} (${group})`).join(', ');
}

const valueAt = (job: Job, key: string): unknown =>
  key.split('.').reduce<unknown>((value, name) => Reflect.get(value as object, name), job);
const valuesOf = (job: Job, keys: readonly string[]): string[] => keys.map((key) => valueText(valueAt(job, key)));
const labelOf = (key: string): string => code(keyLabel(key));

function kindsOfRun(): readonly string[] {
  const jobs = [jobOf({}), jobOf(LORA), jobOf({ ...LORA, ...RL }), tableJobOf(1_000, 'classification')];
  const keys = [
    'batch',
    'islands',
    ...['optimizer', 'betas', 'weightDecay', 'schedule', 'warmUpSteps', 'dropout'].map((key) => `inner.${key}`),
    'outer.strategy',
  ];
  return section(
    'Kinds of run',
    `These values are for runs of ${jobs[0]!.stop.steps} steps that \`heliotrope serve\` hosts.`,
    ['Key', 'New language model', 'LoRA fine-tune', 'Reinforcement learning', 'Table of 1,000 rows'],
    keys.map((key) => [labelOf(key), ...jobs.map((job) => valueText(valueAt(job, key)))]),
  );
}

function tables(): readonly string[] {
  const keys = ['batch', 'inner.rate', 'inner.weightDecay', 'inner.dropout'];
  const sizes = [MIN_TUNED_ROWS, 1_000, 10_000, 20_000];
  const jobs: readonly (readonly [string, Job])[] = [
    [`${MAX_SMALL_ROWS} rows`, tableJobOf(MAX_SMALL_ROWS, 'classification')],
    ...(['classification', 'regression'] as const).flatMap((task) =>
      sizes.map((rows) => [`${integer(rows)} rows, ${task}`, tableJobOf(rows, task)] as const),
    ),
    ['Private data', tableJobOf(1_000, 'classification', { data: { ...TABLE.data, private: true } })],
    ['With DP-SGD', tableJobOf(1_000, 'classification', { inner: { differentialPrivacy: { epsilon: 3 } } })],
    ['With SCAFFOLD', tableJobOf(1_000, 'classification', { outer: { strategy: 'scaffold' } })],
  ];
  return section(
    'Tables',
    'The defaults for a table follow from its training rows and its task, except in the last three cases. Sizes in between get values in between.',
    ['Table', ...keys.map(labelOf)],
    jobs.map(([label, job]) => [label, ...valuesOf(job, keys)]),
  );
}

function sequenceLengths(): readonly string[] {
  const cases = [
    ['Conversations of 300 tokens', 'conversations', [[1_000, 300]]],
    [
      'The same, but 0.5 % have 20,000 tokens',
      'conversations',
      [
        [995, 300],
        [5, 20_000],
      ],
    ],
    [
      'The same, but 5 % have 20,000 tokens',
      'conversations',
      [
        [950, 300],
        [50, 20_000],
      ],
    ],
    [
      'The same, but 5 % have 50,000 tokens',
      'conversations',
      [
        [950, 300],
        [50, 50_000],
      ],
    ],
    ['Text records of 300 tokens', 'text', [[1_000, 300]]],
    ['Text records of 20,000 tokens', 'text', [[1_000, 20_000]]],
  ] as const;
  const keys = ['data.packing', 'context'];
  return section(
    'Sequence length and packing',
    `A fine-tune chooses both from its records, shown here for a base model with a context of ${integer(BASE.contextLength)} tokens.`,
    ['Records', ...keys.map(labelOf)],
    cases.map(([label, kind, lengths]) => [label, ...valuesOf(recordsJobOf(kind, lengths), keys)]),
  );
}

function fineTuneLengths(): readonly string[] {
  const tokens = 500;
  const rows = [100, 9_000, 60_000, 90_000, 200_000].map((records) => {
    const asked = recordsJobOf('conversations', [[records, tokens]], { islands: 1 });
    const targets = { perStep: asked.batch, perEpoch: records };
    const job = countedJobOf(asked, { targets, training: records * tokens });
    const steps = totalStepsOf(job);
    return [records, records * tokens, Math.round((steps * job.batch) / records), steps, job.inner.warmUpSteps];
  });
  return section(
    'Length of a fine-tune',
    'Without a stop condition, the length follows from the training tokens, shown here for one island.',
    ['Training records', 'Training tokens', 'Epochs', labelOf('stop.totalSteps'), labelOf('inner.warmUpSteps')],
    rows.map((row) => row.map(valueText)),
  );
}

function mergeRule(): readonly string[] {
  const stop = (steps: number) => ({ stop: { steps } });
  const runs: readonly (readonly [string, object])[] = [
    ...[400, 2_500, 25_000, 250_000].map((steps) => [`New model, ${integer(steps)} steps`, stop(steps)] as const),
    ['New model, 8 layers of width 128', { model: { layers: 8, width: 128 } }],
    ['New model, 9 layers of width 128', { model: { layers: 9, width: 128 } }],
    ['New model, 2 layers of width 256', { model: { layers: 2, width: 256 } }],
    ['New model, 3 layers of width 256', { model: { layers: 3, width: 256 } }],
    ['New model, 12 layers of width 768, 25,000 steps', { model: { layers: 12, width: 768 }, ...stop(25_000) }],
    ['New model with untied embeddings', { model: { tied: false } }],
    ['New model with AdamW', { inner: { optimizer: 'adamw' } }],
    ['New model with DP-SGD', { inner: { differentialPrivacy: { epsilon: 3 } } }],
    ['LoRA fine-tune', LORA],
    ['LoRA fine-tune, one island', { ...LORA, islands: 1 }],
  ];
  const usual = jobOf({});
  const compatible = [...TWO_BIT_COMPATIBLE_KEYS].map((key) => keyLabel(`outer.${key}`).replace('outer.', ''));
  const rows = runs.map(([label, file]) => {
    const { upCodec, errorFeedback = upCodec !== 'f32', innerSteps, tailAverage } = jobOf(file).outer;
    return [label, ...[upCodec, errorFeedback, innerSteps, tailAverage].map(valueText)];
  });
  return [
    ...section(
      'Compression and round length',
      `The default strategy chooses these \`outer\` keys, shown for ${usual.islands} islands and ${usual.stop.steps} steps unless a row says otherwise; a fine-tune on few records gets shorter rounds.`,
      ['Run', '`upCodec`', '`errorFeedback`', '`innerSteps`', '`tailAverage`'],
      rows,
    ),
    wrap(`A run keeps \`int2\` if it differs from the defaults only in these \`outer\` keys: ${codeList(compatible)}.`),
  ];
}

function newModelRates(): readonly string[] {
  return section(
    'Outer learning rate of a new model',
    'With Muon and 4-bit updates, the outer learning rate η and momentum μ follow from the islands in a merge. If there are several, they merge the norm weights and an untied output matrix by their plain mean.',
    ['Islands in the merge', 'η', 'μ'],
    [1, 2, 4, 8, 16].map((islands) =>
      [islands, ...Object.values(pretrainingRates(islands, GAIN_EXPONENT))].map(valueText),
    ),
  );
}

function elasticRounds(): readonly string[] {
  const islands = [2, 4, 8];
  return section(
    'Round length of a fine-tune',
    "Islands that share a run's steps take this many steps each per round, unless the measured schedule lengthens the rounds.",
    [labelOf('stop.totalSteps'), ...islands.map((count) => `${count} islands`)],
    [100, 1_000, 10_000, 100_000].map((totalSteps) => [
      integer(totalSteps),
      ...islands.map((count) => {
        const { outer } = jobOf({ ...LORA, islands: count, stop: { totalSteps } });
        return valueText(elasticInnerSteps(outer, totalSteps, count));
      }),
    ]),
  );
}

function refusedModelTypes(): readonly string[] {
  const unreadable = [...MODEL_TYPES].flatMap(([name, type]) => (type.unreadable === undefined ? [] : name));
  return [
    '## Refused model types',
    wrap(`The host refuses these values of \`model_type\` in \`transformers\` ${TRANSFORMERS_VERSION} (HELIO-3001):`),
    [
      item(`Decoder-only types whose checkpoints need a conversion that Heliotrope lacks: ${codeList(unreadable)}.`),
      item(`Encoders and encoder-decoders: ${codeList(ENCODER_TYPES)}.`),
    ].join('\n'),
    wrap(
      'An island also refuses a type whose tiny copy fails its [check against `transformers`](../guides/models.md) (HELIO-4006). `npm run test:soak -- test/model-types` prints the outcome for every type.',
    ),
  ];
}

export const defaultsPage = (): string =>
  page('Defaults that depend on the run', 'src/coordinator/config/defaults/ and src/exchange/outer/', [
    wrap(
      'These tables show what Heliotrope chooses for keys that a run file omits. The [run file reference](run-file.md) describes each key, and has the [default learning rates](run-file.md#default-learning-rates) and the [strategy presets](run-file.md#strategy-presets).',
    ),
    ...[
      kindsOfRun,
      tables,
      sequenceLengths,
      fineTuneLengths,
      mergeRule,
      newModelRates,
      elasticRounds,
      refusedModelTypes,
    ].flatMap((part) => part()),
  ]);
