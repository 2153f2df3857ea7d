import path from 'node:path';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { movePaths } from '../../config/job-paths.ts';
import { withStandardKeys } from '../../config/key-names.ts';
import type { Settings } from './history.ts';

/** The limits of MLflow 1, which later versions have raised. */
const MAX_KEY_CHARS = 240;
const MAX_VALUE_CHARS = 500;

/**
 * A job's settings by their dotted run-file keys. Others can read a tracker, so local paths are reduced to file names,
 * URLs lose their credentials and query, and a reward is only named. The sample prompt is left out, because its default
 * is a record.
 */
export function trackedSettings(job: Job): Settings {
  const { draft: _, tasks, tokenizer, ...named } = movePaths(job, (file) => path.basename(file));
  const shown = withStandardKeys({
    ...named,
    stop: { ...job.stop, steps: isEndless(job.stop.steps) ? 'endless' : job.stop.steps },
    // A stored run names its own copy of the tokenizer, and a template is too long.
    tokenizer: 'vocabularySize' in tokenizer ? { vocabularySize: tokenizer.vocabularySize } : undefined,
    sample: { ...job.sample, prompt: undefined },
    tasks: tasks?.map(({ file }) => file),
    rl: named.rl && { ...named.rl, reward: named.rl.reward?.kind },
  });
  return Object.fromEntries(flattened(shown, ''));
}

function flattened(value: unknown, key: string): readonly (readonly [string, string])[] {
  if (value === undefined) return [];
  if (typeof value === 'object' && value !== null && !Array.isArray(value))
    return Object.entries(value).flatMap(([name, each]) => flattened(each, key === '' ? name : `${key}.${name}`));
  const text = [value].flat().map(textOf).join(', ');
  return [[key.replace(/[^\w.-]/g, '_').slice(0, MAX_KEY_CHARS), text.slice(0, MAX_VALUE_CHARS).toWellFormed()]];
}

function textOf(value: unknown): string {
  if (typeof value !== 'string') return JSON.stringify(value);
  const url = /^https?:/i.test(value) ? URL.parse(value) : null;
  return url === null ? value : url.origin + url.pathname;
}
