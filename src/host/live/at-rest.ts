import type { Standing } from '../../protocol/standing.ts';
import type { RunCommand } from '../../report/api-schema.ts';
import type { RunAction, RunNow, RunSource } from '../../run/views/run-source.ts';
import { HelioError } from '../../util/errors.ts';
import { invitationOf, type Stage } from '../run-supervisor.ts';

/** A run that its host does not train now, as the API needs it: read from its folder, with what the host knows of it. */

/** The same source is the same run: answers about it are remembered. */
const known = new WeakMap<RunSource, { readonly stage: Stage | undefined; readonly source: RunSource }>();

export type ChangeAtRest = 'resume' | 'stop' | 'remove';

/** @param stage undefined: this process has not hosted it */
export function atRest(
  ended: RunSource,
  stage: Stage | undefined,
  change: (what: ChangeAtRest) => Promise<void>,
): RunSource {
  const before = known.get(ended);
  if (before !== undefined && before.stage === stage) return before.source;
  const possible = (): readonly RunAction[] => {
    const { state, endedAtS } = ended.now();
    const isElsewhere = stage === undefined && endedAtS === null;
    if (stage?.kind === 'preparing' || isElsewhere) return [];
    if (stage?.kind === 'awaiting') return ['remove'];
    if (stage?.kind === 'paused') return ['resume', 'stop', 'remove'];
    return state === 'finished' ? ['remove'] : ['resume', 'remove'];
  };
  const source: RunSource = {
    ...ended,
    now: () =>
      stage === undefined
        ? ended.now()
        : { ...ended.now(), ...standingAtRest(ended.run, stage), invitation: invitationOf(stage) ?? null },
    possible,
    act: async ({ kind }: RunCommand) => {
      if ((kind === 'resume' || kind === 'stop' || kind === 'remove') && possible().includes(kind)) return change(kind);
      throw new HelioError(
        'HELIO-1006',
        `${ended.run} is not under way, so that there is nothing to ${kind}.`,
        whatElse(ended.run, possible(), ended.now().state),
      );
    },
  };
  known.set(ended, { stage, source });
  return source;
}

function whatElse(run: string, possible: readonly RunAction[], state: string): string {
  if (possible.includes('resume')) return `To go on with it: \`heliotrope run resume ${run}\`.`;
  if (state === 'finished')
    return 'It is over. To train its model further, name its folder in a new run file: model.base.';
  return `See what becomes of it: \`heliotrope status ${run}\`.`;
}

/** What its host says of it, where that is more than its folder does. */
export function standingAtRest(run: string, stage: Stage): Partial<Pick<RunNow, 'state' | 'standing'>> {
  const told = (state: string, reason: string, what: string, fix: string | null): Standing => ({
    state,
    reason,
    next: { what, atS: null },
    fix,
  });
  switch (stage.kind) {
    case 'preparing':
      return {
        state: 'preparing',
        standing: told('preparing', 'is-prepared', 'It reads its data, and begins by itself.', null),
      };
    case 'awaiting':
      return {
        state: 'preparing',
        standing: told(
          'preparing',
          'awaits-model',
          'Its first island gives the model, and it begins by itself.',
          `heliotrope invite ${run}`,
        ),
      };
    case 'paused':
      return {
        state: 'suspended',
        standing: told(
          'suspended',
          'paused-by-operator',
          'Its islands wait, and go on where they were when it is resumed.',
          `heliotrope run resume ${run}`,
        ),
      };
    case 'failed':
      return {
        state: 'failed',
        standing: told('failed', 'host-error', stage.error.what, stage.error.remedy),
      };
    case 'live':
    case 'over':
      return {};
  }
}
