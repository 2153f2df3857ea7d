import { stepText } from '../../../src/protocol/run-file/endless.ts';
import type { IslandView } from '../../../src/report/api/islands.ts';
import type { RunLine } from '../../../src/report/api/runs.ts';
import { isOver, wordsOf } from '../design/states.ts';

/** Times as the reader's clock has them. */
const DAY = new Intl.DateTimeFormat(undefined, {
  day: 'numeric',
  month: 'short',
  hour: '2-digit',
  minute: '2-digit',
  hourCycle: 'h23',
});
const CLOCK = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' });
const SECONDS = new Intl.DateTimeFormat(undefined, {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
});

export const dateOf = (atS: number): string => DAY.format(atS * 1_000);
export const clockOf = (atS: number): string => CLOCK.format(atS * 1_000);
export const secondsOf = (atS: number): string => SECONDS.format(atS * 1_000);
/** What the pointer shows above a local time. */
export const utcOf = (atS: number): string =>
  `${new Date(atS * 1_000).toISOString().slice(0, 19).replace('T', ' ')} UTC`;

/** A sentence of the host as a sentence of the page; names such as island-2 are written as they are. */
export function asSentence(text: string, name: string | null = null): string {
  const isName = (name !== null && text.startsWith(name)) || !/^[a-z]+(?![\w-])/.test(text);
  const begins = !isName ? text.charAt(0).toUpperCase() + text.slice(1) : text;
  return /[.!?…]$/.test(text) ? begins : `${begins}.`;
}

/** Tokens or examples a second: now, or of an island that has finished on average. */
export function speedOf({ tokens, tokensPerS, timeS }: IslandView): number | null {
  const seconds = timeS.compute + timeS.exchange + timeS.wait;
  return tokensPerS ?? (seconds === 0 || tokens === 0 ? null : tokens / seconds);
}

/** What an island that is ready waits for. */
const HELD: Readonly<Record<string, string>> = {
  'waits-for-merge': 'the next merge',
  'waits-for-turn': 'its turn',
  'run-gathers': 'the other islands',
  'run-validates': 'the model to be measured',
};

export function sentenceOfIsland({ island, standing, share, step }: IslandView): string {
  const { state, reason } = standing;
  if (state === 'finished') return `${island} did ${Math.round(100 * share)} % of the work on this model.`;
  if (state === 'training') return `${island} is training, at step ${step.toLocaleString('en-US')}.`;
  if (state === 'joining') return `${island} is joining.`;
  if (state === 'holding') return `${island} waits for ${HELD[reason] ?? 'the run'}.`;
  if (state === 'away') return `${island} rests${reason === 'policy' ? '' : `: ${wordsOf(reason)}`}.`;
  if (state === 'gone') return `${island} has left${reason === 'left' ? '' : `: ${wordsOf(reason)}`}.`;
  return `${island} is ${state}: ${wordsOf(reason)}.`;
}

/** The runs in one sentence: what happens now, and how it stands. */
export function sentenceOfRuns(runs: readonly RunLine[]): string {
  const busy = runs.filter(({ state }) => !isOver(state) && state !== 'suspended');
  const newest = runs[0]!;
  if (busy.length === 1) {
    const [run] = busy as [RunLine];
    const { training } = run.islands;
    const who = training === 0 ? '' : training === 1 ? ' on one island' : ` on ${training} islands`;
    return run.state === 'training'
      ? `${run.run} is training${who}, at ${stepText(run.runStep, run.steps)}.`
      : run.state === 'gathering'
        ? `${run.run} waits for islands.`
        : `${run.run} is ${run.state}.`;
  }
  if (busy.length > 1) {
    const training = busy.filter(({ state }) => state === 'training').length;
    const rest =
      training === busy.length
        ? ''
        : training === 0
          ? ', and none trains yet'
          : `, and ${training} of them train${training === 1 ? 's' : ''}`;
    return `${busy.length} runs are under way${rest}.`;
  }
  const loss = newest.validationLoss === null ? '' : `, with a loss of ${newest.validationLoss.toFixed(3)}`;
  const how = { finished: 'finished', failed: 'failed', interrupted: 'was interrupted', suspended: 'is suspended' }[
    newest.state as string
  ];
  return `Nothing trains now. The newest run, ${newest.run}, ${how ?? `is ${newest.state}`}${loss}.`;
}
