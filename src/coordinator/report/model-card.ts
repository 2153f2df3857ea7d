import path from 'node:path';
import { usageText } from '../../api/schemas/source-text.ts';
import type { TaskScore } from '../../api/schemas/task-scores.ts';
import { coverageText, runStepsText, shortfallText, workText } from '../../api/schemas/work-text.ts';
import { parseDatasetName } from '../../data/hub/dataset-name.ts';
import { hubNameOf, nameOfModel } from '../../data/hub/model.ts';
import { namedData } from '../../data/loading/data-access.ts';
import { isHubDataset } from '../../data/loading/hub-dataset-files.ts';
import { softwareCarbonIntensity } from '../../energy/accounting/index.ts';
import { innerStepsAt } from '../../exchange/outer/settings.ts';
import { epsilonText } from '../../exchange/privacy/ledger/totals.ts';
import { heldOutShare, validationSources } from '../../exchange/protocol/run-file/job.ts';
import { isMixture, phasesOf, sourceJobs, sourcesOf } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { errorText, shareText, scoreText as unitlessText } from '../../ml/metrics/format.ts';
import { metricWarnings } from '../../ml/metrics/warnings.ts';
import {
  type ExampleConfig,
  isClassifier,
  isLanguage,
  type ModelConfig,
  needsPyTorch,
  titleOf,
} from '../../ml/models/model.ts';
import { bytes, count, duration, gramsCO2e, integer, watthours } from '../../util/format.ts';
import { markdownCode, markdownText } from '../../util/markdown.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { json } from '../../util/terminal-text.ts';
import { emissionsMethodText, emissionsText, energyAccountingLines, summaryEmissions } from './energy-text.ts';
import { machineOf, workByMachine } from './machine-work.ts';
import { divergenceLines, headlineOf, overfittingNotice, qualityOf } from './model-quality.ts';
import { rlResultOf } from './rl-text.ts';
import { savedModelNotices } from './saved-model-text.ts';
import type { Summary } from './summary.ts';
import { scoreText, taskSetupText } from './task-text.ts';

/** `README.md` of a model folder, with Hugging Face front matter. @param autoClass loads it in transformers */
export function modelCard(job: Job, model: ModelConfig | null, s: Summary, autoClass = 'AutoModelForCausalLM'): string {
  const { unit, second } = qualityOf(s);
  const headline = headlineOf(s);
  const rl = s.rl && rlResultOf(s.rl, s.steps);
  const risen = overfittingNotice(s);
  // Counts by class have no noise, and can reveal the label of a held-out example.
  const metrics =
    (job.inner.differentialPrivacy ?? job.outer.differentialPrivacy) === undefined ? s.metrics : undefined;
  const loss = (value: number | null): string => value?.toFixed(4) ?? 'not measured';
  const base = hubNameOf(job.model.base ?? '')?.split('@')[0];
  return `---
${base === undefined ? '' : `base_model: ${base}\n`}${model === null ? 'library_name: pytorch' : isLanguage(model) ? 'library_name: transformers\npipeline_tag: text-generation' : `${isClassifier(model) ? 'library_name: transformers\n' : ''}pipeline_tag: ${pipelineOf(model)}`}
${datasetLines(job)}tags:
- heliotrope
${model === null ? '' : `- ${needsPyTorch(model) ? model.modelType : model.architecture}\n`}- decentralized-training${rl === undefined ? '' : '\n- grpo'}${job.dpo === undefined ? '' : '\n- dpo'}${s.simulation === undefined ? '' : '\n- simulated-homes'}
co2_eq_emissions:
  emissions: ${summaryEmissions(s).gCO2e.toPrecision(4)}
  source: ${json(`Heliotrope, ${s.energyMethod}; ${emissionsMethodText(s)}`)}
${model === null ? '' : `  training_type: ${job.model.base === undefined ? 'pre-training' : 'fine-tuning'}\n`}${s.location === undefined ? '' : `  geographical_location: ${json(s.location)}\n`}${s.hardware === undefined || s.hardware === '' ? '' : `  hardware_used: ${json(s.hardware)}\n`}---
# ${markdownText(s.title ?? s.name)}

${[...(s.work?.isShort === true ? [`**${shortfallText(s.work)}**`] : []), sentence(job, model, s), ...divergenceLines(s).map(markdownText)].join('\n\n')}
${s.simulation === undefined ? '' : `\n${IN_SIMULATED_HOMES}\n`}
| | before | after |
| --- | --- | --- |
| ${rl === undefined ? `${headline.name}, ${headline.of} | ${loss(headline.before)} | ${loss(headline.after)}` : `held-out reward: ${rl.of} | ${rl.before} | ${rl.after}`} |
${second === null || rl !== undefined ? '' : `| ${second.name} | ${second.before} | ${second.after} |\n`}${sourceRows(s)}${metricRows(metrics)}${(s.tasks ?? []).map(taskRow).join('')}
${warningItems(s, metrics)}${privacyItems(s)}${risen === null ? '' : `- Validation loss: ${risen}.\n`}- Status: ${s.status}, ${runStepsText(s)}, ${integer(s.work?.tokens ?? s.tokens)} ${unit}, ${duration(s.wallS)}.
${workItems(s, job.publish === undefined)}${rl === undefined ? '' : `- Reinforcement learning with GRPO, in groups of ${job.rl?.groupSize} completions: ${rl.rollouts}.\n`}${s.islands > 1 ? `- Exchanged: ${trafficText(s)}\n` : ''}- Energy: ${watthours(s.energyWh)}, ${s.energyMethod}; ${emissionsText(summaryEmissions(s))}, ${emissionsMethodText(s)}.${s.energyQuality === undefined ? '' : ` Overall, these figures are ${s.energyQuality}.`}
${
  s.energy === undefined
    ? ''
    : energyAccountingLines(s.energy)
        .map((line) => `  - ${markdownText(line)}\n`)
        .join('')
}${carbonRate(s, unit)}- Data: ${isMixture(job) ? mixtureOf(job, s) : `${dataOf(job)}.`}

${model === null ? WITH_OWN_CODE : isLanguage(model) ? inTransformers(autoClass) : isClassifier(model) ? inPipeline(model) : IN_PYTORCH}
`;
}

/** Data-parallel training needs the initial download too, so the comparison leaves it out. */
function trafficText({
  bytesPerIsland,
  bytesPerIslandInitial: initial = 0,
  bytesPerIslandDataParallel,
}: Summary): string {
  const baseline = `per-step data-parallel training in float32 would have needed ${bytes(bytesPerIslandDataParallel)}`;
  return initial === 0
    ? `${bytes(bytesPerIsland)} per island, including any initial download; ${baseline}.`
    : `${bytes(Math.max(0, bytesPerIsland - initial))} per island during training; ${baseline}. The initial download of the model and data took another ${bytes(initial)}.`;
}

/** @param namesIslands false for a run that is published, whose contributors are named only with their consent */
function workItems({ work, title }: Summary, namesIslands: boolean): string {
  if (work === undefined) return '';
  const coverage = coverageText(work);
  const parts = !namesIslands ? [] : title === undefined ? work.islands : workByMachine(work);
  return [
    `- Trained: ${workText(work)}.\n`,
    ...parts.map((own) => `  - ${markdownText('machine' in own ? own.machine : own.island)}: ${workText(work, own)}\n`),
    coverage === null ? '' : `- Coverage: ${coverage}.\n`,
  ].join('');
}

function metricRows(metrics: Summary['metrics']): string {
  if (metrics === undefined) return '';
  const rows =
    metrics.task === 'regression'
      ? metrics.targets.flatMap(({ name, unit, rmse, mae, r2 }) => [
          [`RMSE of ${name}`, errorText(rmse, unit)],
          [`MAE of ${name}`, errorText(mae, unit)],
          [`R² of ${name}`, unitlessText(r2)],
        ])
      : metrics.task === 'multi-label'
        ? [
            ['micro F1', unitlessText(metrics.microF1)],
            ['macro F1', unitlessText(metrics.macroF1)],
            ['AUC', unitlessText(metrics.auc)],
          ]
        : [
            ['accuracy of the majority baseline', shareText(metrics.baseline.accuracy)],
            ['balanced accuracy', shareText(metrics.balancedAccuracy)],
            ['AUC', unitlessText(metrics.auc)],
          ];
  return rows.map(([name, value]) => `| ${markdownText(name!)} | | ${markdownText(value!)} |\n`).join('');
}

/** Stands for the summary's warning, which names the sites. */
const SITES_WARNING =
  "An island's validation loss ends above its lowest value, or its updates were skipped; the run's summary has details.";

const warningItems = (s: Summary, metrics: Summary['metrics']): string =>
  [
    ...savedModelNotices({ ...s, sitesWarning: s.sitesWarning && SITES_WARNING }),
    ...(metrics === undefined ? [] : metricWarnings(metrics)),
  ]
    .map((warning) => `- ${markdownText(warning)}\n`)
    .join('');

/** The summary's privacy notes can name islands, so the card only refers to them. */
function privacyItems({ examplePrivacy, privacy, privacyNotes = [] }: Summary): string {
  const guarantee = (spent: Summary['examplePrivacy'], unit: string): readonly string[] =>
    spent === undefined ? [] : [`ε ${epsilonText(spent.epsilon)} at δ ${spent.delta} for each ${unit}`];
  const all = [...guarantee(examplePrivacy, 'training example'), ...guarantee(privacy, "island's whole data set")];
  if (all.length === 0) return '';
  const caveat =
    privacyNotes.length === 0 ? '' : " The host could not determine ε exactly; the run's summary says why.";
  return `- Differential privacy: ${all.join(', and ')}.${caveat} ε covers the training of this run, but not the preparation of its data or the other figures on this card, which have no noise.\n`;
}

const taskRow = (score: TaskScore): string =>
  `| ${markdownText(`${score.task}, ${score.metric}`)} ± standard error (${taskSetupText(score)}) | ${scoreText(score.before)} | ${scoreText(score.after)} |\n`;

/** Software Carbon Intensity (ISO/IEC 21031) per training token. Excludes earlier runs that led to the model. */
function carbonRate(s: Summary, unit: string): string {
  const { tokens, energy } = s;
  if (tokens === 0) return '';
  const embodiedG = energy?.embodiedG ?? null;
  const { gPerUnit } = softwareCarbonIntensity(summaryEmissions(s).gCO2e, embodiedG ?? 0, tokens, unit);
  const embodied =
    embodiedG === null
      ? 'excluding embodied emissions'
      : `including ${gramsCO2e(embodiedG)} of embodied emissions for ${energy!.withEmbodied} of ${energy!.islands} machines`;
  return `- Software Carbon Intensity (ISO/IEC 21031): ${(gPerUnit * 1e9).toLocaleString('en-US', { maximumSignificantDigits: 3 })} gCO2e for 10⁹ training ${unit} of this run; ${embodied}.\n`;
}

/** The card is written by the coordinator, whose energy figures are never those of the simulated machines. */
const IN_SIMULATED_HOMES = `**Trained in simulated homes.** The training is real; the homes, their weather and their clock were simulated.
Energy and emissions on this card are estimates for the computer that ran the training. The kWh that the report and
\`summary.json\` give for the homes are those of simulated machines in accelerated time.`;

const TASKS = { mlp: 'tabular', cnn: 'image', text: 'text', images: 'image' } as const;
const pipelineOf = (model: ExampleConfig): string =>
  `${TASKS[isClassifier(model) ? model.input : model.architecture]}-classification`;

const inPipeline = (model: ExampleConfig): string => `\`\`\`python
from transformers import pipeline
classify = pipeline("${pipelineOf(model)}", model="FOLDER")
\`\`\``;

const inTransformers = (autoClass: string): string => `\`\`\`python
from transformers import ${autoClass}, AutoTokenizer
model, tokenizer = ${autoClass}.from_pretrained("."), AutoTokenizer.from_pretrained(".")
\`\`\``;
const IN_PYTORCH =
  "The weights use the names of a plain PyTorch module, shown in Heliotrope's examples/pytorch/load_model.py.\n`preparation.json` describes how to preprocess its inputs.";
const WITH_OWN_CODE = `The weights use their PyTorch names. \`transformers\` loads this folder if it has a config.json.
Otherwise:

\`\`\`python
from safetensors.torch import load_file
model.load_state_dict(load_file("model.safetensors"), strict=False)  # tied weights are stored once; buffers may be absent
\`\`\``;

/** A job's machine is a new island with each lease, so a job counts machines. */
function trainersOf({ title, islands, islandDetails }: Summary): string {
  if (title === undefined) return `${count(islands, 'island')} of compute`;
  const machines = islandDetails.flatMap(({ island, tokens }) => (tokens > 0 ? [machineOf(island)] : []));
  return count(new Set(machines).size, 'machine');
}

function sentence(
  { model: { base, lora }, context, outer, inner }: Job,
  model: ModelConfig | null,
  s: Summary,
): string {
  const [first, last] = [outer.innerSteps, innerStepsAt(outer, s.steps)];
  const interval = `every ${last > first ? `${first} to ${last}` : first} steps`;
  const exchange = `exchanged parameters ${outer.elastic === true ? `in ${count(s.merges, 'merge')}` : interval} (${markdownText(outer.strategy)}, outer learning rate ${outer.rate}, momentum ${outer.momentum}${outer.elastic === true ? ', both adjusted to the islands in each merge' : ''}`;
  if (model === null)
    return `A model with ${integer(s.parameters)} parameters, trained in PyTorch ${s.islands > 1 ? `by ${trainersOf(s)} that ${exchange})` : 'on one machine'}.`;
  const sizes = isLanguage(model)
    ? ` (${count(model.layers, 'layer')}, width ${model.width}, ${count(model.heads, 'head')}, context ${context}, vocabulary ${integer(model.vocabularySize)})`
    : '';
  if (s.personal !== undefined)
    return `The shared layers of a ${titleOf(model)} of ${integer(s.parameters)} parameters, trained by ${trainersOf(s)} that ${exchange}; inner optimizer ${inner.optimizer}). **The last layer is untrained:** each island trained its own, kept it private, and has a complete model. The figures below are for those models.`;
  const modules = lora?.modulesToSave?.length
    ? ` and whole modules (${lora.modulesToSave.map(markdownCode).join(', ')})`
    : '';
  const adapted =
    lora !== undefined
      ? ` Only low-rank adapters${isLanguage(model) ? modules : ' and the head'} of ${integer(s.trainedParameters)} parameters were trained, on the base ${markdownCode(publicPath(nameOfModel(base ?? '')))}; they are merged into these weights.${isLanguage(model) ? ' Heliotrope exports them separately in the format `peft`.' : ''}`
      : '';
  const how =
    s.islands > 1
      ? `by ${trainersOf(s)} that ${exchange}; inner optimizer ${inner.optimizer})`
      : `on one machine (optimizer ${inner.optimizer})`;
  return `A ${titleOf(model)} of ${integer(s.parameters)} parameters${sizes}, trained ${how}.${adapted}`;
}

/** A card may be published or sent to a tenant, and an absolute path reveals a user's name or a server's layout. */
function publicPath(place: string): string {
  if (place.startsWith(path.join(PACKAGE_FOLDER, 'data', path.sep))) return path.relative(PACKAGE_FOLDER, place);
  // A host keeps uploads in a hidden folder, and a stored run file names them by relative paths.
  const isInHiddenFolder = /(^|[\\/])\.[^.\\/][^\\/]*[\\/]/.test(place);
  return path.isAbsolute(place) || isInHiddenFolder ? path.basename(place) : place;
}

/** The Hub links a model to the data sets in its front matter. */
function datasetLines(job: Job): string {
  const repos = new Set(
    namedData(job)
      .filter(isHubDataset)
      .map((named) => parseDatasetName(named).repo),
  );
  return repos.size === 0 ? '' : `datasets:\n${[...repos].map((repo) => `- ${repo}\n`).join('')}`;
}

const sourceRows = ({ sources = [] }: Summary): string =>
  sources
    .filter(({ validationLoss }) => (validationLoss.before ?? validationLoss.after) !== null)
    .map(
      ({ name, validationLoss: { before, after } }) =>
        `| validation loss of ${markdownText(name)} | ${before?.toFixed(4) ?? ''} | ${after?.toFixed(4) ?? ''} |\n`,
    )
    .join('');

function mixtureOf(job: Job, s: Summary): string {
  const sources = sourceJobs(job).map((source, i) => {
    const usage = s.sources?.[i];
    return `  - ${markdownText(sourcesOf(job)[i]!.name)}: ${dataOf(source)}${usage === undefined ? '' : `; ${usageText(usage)}`}.`;
  });
  const phases = phasesOf(job).map(({ startTokens = 0, weights }) => {
    const listed = Object.entries(weights).map(([name, weight]) => `${markdownText(name)} ${weight}`);
    return `  - From ${integer(startTokens)} tokens on, the weights are ${listed.join(', ')}.`;
  });
  return ['a mixture.', ...sources, ...phases].join('\n');
}

function dataOf(job: Job): string {
  const named = namedData(job).map((place) => markdownCode(publicPath(place)));
  return named.length === 0 ? "each island's own" : `${named.join(', ')}; ${heldOutOf(job)} held out`;
}

function heldOutOf(job: Job): string {
  const files = validationSources(job).map((place) => markdownCode(publicPath(place)));
  if (files.length > 0) return files.join(', ');
  const share = `${Number((100 * heldOutShare(job)).toPrecision(2))} %`;
  const kind = runKindOf(job);
  if (kind.name !== 'rl') return share;
  const { heldOut, heldOutPrompts } = kind.rl;
  return heldOut === undefined
    ? `${share}, at most ${count(heldOutPrompts, 'prompt')},`
    : markdownCode(publicPath(heldOut));
}
