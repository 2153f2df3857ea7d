import { existsSync } from 'node:fs';
import path from 'node:path';
import { progressText } from '../../../api/schemas/progress.ts';
import { hubNameOf } from '../../../data/hub/model.ts';
import { plannedStepsOf } from '../../../exchange/outer/planned-steps.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { readConfigFile } from '../../../ml/models/config-file.ts';
import { autoClassOf } from '../../../ml/models/text-config.ts';
import { integer } from '../../../util/format.ts';
import { markdownText } from '../../../util/markdown.ts';

export interface CardFacts {
  readonly parameters: number;
  readonly runStep: number;
  /** Default: those that the plan has at `runStep`. */
  readonly mergedSteps?: number | undefined;
  /** For a checkpoint, that of the latest validation before it. */
  readonly validationLoss: number | null;
  /** One island alone has measured the loss of a run that has ended. */
  readonly isLossUnconfirmed?: true | undefined;
  /** Set for the model of a run that has ended. */
  readonly ending?: string | undefined;
}

const plannedStepAt = (job: Job, runStep: number): number =>
  Math.min(plannedStepsOf(job), runStep * Math.round(plannedStepsOf(job) / job.stop.steps));

/** The Hub name of a run's base model. A local base has none, and its path is private. */
export const publicBaseOf = ({ model }: Job): string | undefined => hubNameOf(model.base ?? '')?.split('@')[0];

/**
 * `README.md` of a model that anyone may see. Unlike the card of the run's folder, it names no island, data or hardware.
 * @param source the argument of `from_pretrained`
 */
export function checkpointCard(folder: string, job: Job, facts: CardFacts, source = '.'): string {
  const { parameters, runStep, validationLoss, isLossUnconfirmed, ending } = facts;
  const base = publicBaseOf(job);
  const config = readConfigFile(path.join(folder, 'config.json'));
  const isLanguage = config !== undefined && job.model.architecture !== 'external' && generatesText(folder, job);
  const goal = job.publish?.page?.goal;
  const totalSteps = isEndless(job.stop.steps) ? null : plannedStepsOf(job);
  const at = progressText({ steps: facts.mergedSteps ?? plannedStepAt(job, runStep), totalSteps });
  const header = [
    ...(base === undefined ? [] : [`base_model: ${base}`]),
    ...(isLanguage ? ['library_name: transformers', 'pipeline_tag: text-generation'] : []),
    'tags:\n- heliotrope\n- decentralized-training',
  ];
  const paragraphs = [
    `---\n${header.join('\n')}\n---\n# ${markdownText(job.name)}`,
    goal && markdownText(goal.replace(/\s+/g, ' ')),
    ending === undefined
      ? `**An intermediate checkpoint** at ${at}. The run had not finished, and no test data were scored.`
      : `The model of ${at}. The run ${ending === 'finished' ? 'has finished' : 'ended before it was finished'}.`,
    `It has ${integer(parameters)} parameters, and was trained with Heliotrope.`,
    validationLoss !== null &&
      `${ending === undefined ? 'Latest validation loss up to this step' : 'Validation loss'}: ${validationLoss.toFixed(4)}${isLossUnconfirmed ? ' (unconfirmed: one island measured it)' : ''}.`,
    isLanguage && usage(autoClassOf(config), source),
  ];
  return `${paragraphs.filter(Boolean).join('\n\n')}\n`;
}

export const hasTokenizer = (folder: string): boolean => existsSync(path.join(folder, 'tokenizer.json'));

/** A text classifier has a tokenizer too. */
export const generatesText = (folder: string, { model }: Job): boolean =>
  model.classifier === undefined && hasTokenizer(folder);

const usage = (autoClass: string, source: string): string => `\`\`\`python
from transformers import ${autoClass}, AutoTokenizer
model, tokenizer = ${autoClass}.from_pretrained("${source}"), AutoTokenizer.from_pretrained("${source}")
\`\`\``;
