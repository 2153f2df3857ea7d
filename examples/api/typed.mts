import { type Plugin, plan, type RunConfig, train } from 'heliotrope';

export default {
  averaging: { first: (into, { deltas }) => into.set(deltas[0]!) },
} satisfies Plugin;

/** Trains with a variant of `config` and returns the validation loss at each evaluation. */
export async function lossCurve(config: RunConfig, signal: AbortSignal): Promise<number[]> {
  const losses: number[] = [];
  for await (const event of train({ ...config, outer: { innerSteps: 20 } }, { islands: 2, signal }))
    if (event.kind === 'record' && event.record.kind === 'evaluation') losses.push(event.record.loss);
  return losses;
}

const days: number = (await plan(1e9, { islands: 8, device: 'h100' })).plan.calendarS / 86_400;
console.log(`${days.toFixed(1)} days`);
