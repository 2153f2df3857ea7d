import { DEFAULT_DEADLINE_S, findPlan } from './choose.ts';
import { needsOwnLoop, obstaclesOf } from './obstacles.ts';
import { devicesOf, type FoundPlan, islandsIn, type Question } from './plan.ts';

export interface Remedies {
  /** Required speedup factors of the links and the host; 1 if already fast enough. */
  readonly faster: { readonly links: number; readonly host: number; readonly plan: FoundPlan } | undefined;
  /** The largest model that the same islands could train at the same tokens per parameter. */
  readonly smallerModel: { readonly parameters: number; readonly plan: FoundPlan } | undefined;
}

/** Speedups are searched in powers of two, up to 1,024. */
const MAX_DOUBLINGS = 10;
/** Model sizes are searched to one significant digit. */
const SIZES = [9, 8, 7, 6, 5, 4, 3, 2, 1] as const;
/** The smallest model size to suggest is 10⁶ parameters. */
const MIN_EXPONENT = 6;

/** Whether a plan meets the deadline, has no obstacles, and, if time is the goal, uses several islands if it can. */
export function isPractical(question: Question, plan: FoundPlan): boolean {
  const isTogether = plan.exchange.kind !== 'alone' || islandsIn(question.groups) === 1 || question.goal !== 'time';
  return (
    isTogether &&
    !needsOwnLoop(plan) &&
    plan.calendarS <= (question.deadlineS ?? DEFAULT_DEADLINE_S) &&
    obstaclesOf(question, plan).length === 0
  );
}

export const remediesFor = (question: Question): Remedies => ({
  faster: faster(question),
  smallerModel: smallerModel(question),
});

function practical(question: Question): FoundPlan | undefined {
  const plan = findPlan(question);
  return plan !== undefined && isPractical(question, plan) ? plan : undefined;
}

/** The smallest sufficient link speedup, then the smallest sufficient host speedup for it. */
function faster(question: Question): Remedies['faster'] {
  const links = minSpeedup((times) => practical(withSpeedup(question, times, Number.POSITIVE_INFINITY)) !== undefined);
  if (links === undefined) return undefined;
  const host = minSpeedup((times) => practical(withSpeedup(question, links, times)) !== undefined);
  return host === undefined ? undefined : { links, host, plan: practical(withSpeedup(question, links, host))! };
}

/** Binary search, which is valid because more speed never makes a plan worse. */
function minSpeedup(isEnough: (times: number) => boolean): number | undefined {
  if (!isEnough(2 ** MAX_DOUBLINGS)) return undefined;
  let [tooFew, enough] = [-1, MAX_DOUBLINGS];
  while (enough - tooFew > 1) {
    const middle = Math.floor((tooFew + enough) / 2);
    if (isEnough(2 ** middle)) enough = middle;
    else tooFew = middle;
  }
  return 2 ** enough;
}

/** Scales the link bandwidth and the host's speed by the given factors. */
export const withSpeedup = (question: Question, links: number, host: number): Question => ({
  ...question,
  groups: question.groups.map((group) => {
    const { upBitsPerS, downBitsPerS, roundTripS } = group.link;
    return { ...group, link: { upBitsPerS: links * upBitsPerS, downBitsPerS: links * downBitsPerS, roundTripS } };
  }),
  host: { bitsPerS: host * question.host.bitsPerS, numbersPerS: host * question.host.numbersPerS },
});

function smallerModel({ model, until, ...question }: Question): Remedies['smallerModel'] {
  if ('loss' in until || model.adapter !== undefined) return undefined;
  // Keep the number of GPUs per island, even if the smaller model would fit on fewer.
  const groupsFor = (share: number): Question['groups'] =>
    question.groups.map((group) => ({
      ...group,
      devices: devicesOf(model, group),
      tokensPerS: group.tokensPerS && group.tokensPerS / share,
    }));
  for (let exponent = Math.floor(Math.log10(model.parameters)); exponent >= MIN_EXPONENT; exponent--)
    for (const parameters of SIZES.map((size) => size * 10 ** exponent).filter((size) => size < model.parameters)) {
      const share = parameters / model.parameters;
      const plan = practical({
        ...question,
        groups: groupsFor(share),
        model: { parameters },
        until: { tokens: share * until.tokens },
      });
      if (plan !== undefined) return { parameters, plan };
    }
  return undefined;
}
