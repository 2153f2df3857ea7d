import type { TaskScore } from '../../api/schemas/task-scores.ts';
import { count } from '../../util/format.ts';

/** A score and its standard error, as in "41.2 ± 1.5 %". */
export function scoreText(score: TaskScore['after']): string {
  if (score === null) return '–';
  return `${(100 * score.value).toFixed(1)}${score.stderr === null ? '' : ` ± ${(100 * score.stderr).toFixed(1)}`} %`;
}

/** How a task was scored, as in "200 items, 5-shot". */
export const taskSetupText = ({ items, fewshot, chat }: Pick<TaskScore, 'items' | 'fewshot' | 'chat'>): string =>
  `${count(items, 'item')}, ${fewshot}-shot${chat ? ', chat template' : ''}`;
