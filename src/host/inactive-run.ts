import type { RunCommand } from '../api/schemas/commands.ts';
import type { RunAction, RunNow, RunSource } from '../coordinator/run/views/run-source.ts';
import type { ExplainedStatus } from '../exchange/protocol/status.ts';
import { explainedStatus } from '../exchange/protocol/status.ts';
import { HelioError } from '../util/errors.ts';
import { tenantOfRun } from './auth/visitor.ts';
import { forTenant } from './community/tenant-errors.ts';
import { invitationOf, type Stage } from './run-supervisor.ts';

/** The API's view of a run that is not training: its folder's content, overlaid with its stage on this host. */

/** Keeps the wrapper's identity stable, because responses are memoized by source. */
const wrappers = new WeakMap<RunSource, { readonly stage: Stage | undefined; readonly source: RunSource }>();

const WAITS = {
  status: 'away',
  standing: explainedStatus('away', 'run-paused', 'It continues when the run is resumed.'),
} as const;

export type InactiveRunChange = 'resume' | 'stop' | 'remove';

/** @param stage undefined if this process has not hosted the run */
export function inactiveRunSource(
  ended: RunSource,
  stage: Stage | undefined,
  change: (what: InactiveRunChange, moreSteps?: number) => Promise<void>,
): RunSource {
  const before = wrappers.get(ended);
  if (before !== undefined && before.stage === stage) return before.source;
  const possible = (): readonly RunAction[] => {
    const { state, endedAtS } = ended.now();
    const isElsewhere = stage === undefined && endedAtS === null;
    if (stage?.kind === 'preparing' || isElsewhere) return [];
    if (stage?.kind === 'awaiting') return ['remove'];
    if (stage?.kind === 'paused') return ['resume', 'stop', 'remove'];
    return state === 'finished' ? ['remove'] : ['resume', 'remove'];
  };
  const waiting = stage?.kind === 'paused' ? stage.waiting : undefined;
  const counts = ({ islands }: RunNow): Partial<RunNow> =>
    waiting ? { islands: { ...islands, away: waiting.size, gone: Math.max(0, islands.gone - waiting.size) } } : {};
  const source: RunSource = {
    ...ended,
    now: () =>
      stage === undefined
        ? ended.now()
        : {
            ...ended.now(),
            ...counts(ended.now()),
            ...inactiveRunStatus(ended.run, stage),
            invitation: invitationOf(stage) ?? null,
          },
    islands: () => ended.islands().map((each) => (waiting?.has(each.island) ? { ...each, ...WAITS } : each)),
    possible,
    act: async (command: RunCommand) => {
      const { kind } = command;
      const mayTrainLonger = possible().includes(ended.now().state === 'finished' ? 'remove' : 'resume');
      if (command.kind === 'resume' && command.steps !== undefined && mayTrainLonger)
        return change('resume', command.steps);
      if ((kind === 'resume' || kind === 'stop' || kind === 'remove') && possible().includes(kind)) return change(kind);
      throw new HelioError(
        'HELIO-1006',
        `Cannot ${kind} ${ended.run}: it is not running.`,
        remedyFor(ended.run, possible(), ended.now().state),
      );
    },
  };
  wrappers.set(ended, { stage, source });
  return source;
}

function remedyFor(run: string, possible: readonly RunAction[], state: string): string {
  if (possible.includes('resume')) return `To resume the run: \`heliotrope runs resume ${run}\`.`;
  if (state === 'finished')
    return 'The run has finished. To train its model further, set model.base to its folder in a new run file.';
  return `Check its status: \`heliotrope status ${run}\`.`;
}

/** The state and status implied by the run's stage, if they override those in its folder. */
export function inactiveRunStatus(run: string, stage: Stage): Partial<Pick<RunNow, 'state' | 'standing'>> {
  const status = (state: string, reason: string, what: string, fix: string | null): ExplainedStatus => ({
    state,
    reason,
    next: { what, atS: null },
    fix,
  });
  switch (stage.kind) {
    case 'preparing':
      return {
        state: 'preparing',
        standing: status('preparing', 'is-prepared', 'The run is reading its data and starts automatically.', null),
      };
    case 'awaiting':
      return {
        state: 'preparing',
        standing: status(
          'preparing',
          'awaits-model',
          'The run starts automatically once the first island uploads the model.',
          `heliotrope invite ${run}`,
        ),
      };
    case 'paused':
      if (stage.restart !== undefined)
        return {
          state: 'suspended',
          standing: status(
            'suspended',
            'host-ended',
            'Its host has stopped. The run continues when the host is started again.',
            stage.restart,
          ),
        };
      return {
        state: 'suspended',
        standing: status(
          'suspended',
          'paused-by-operator',
          'The islands are waiting and continue when the run is resumed.',
          `heliotrope runs resume ${run}`,
        ),
      };
    case 'failed': {
      const { what, remedy } = tenantOfRun(run) === undefined ? stage.error : forTenant(stage.error);
      return { state: 'failed', standing: status('failed', 'host-error', what, remedy) };
    }
    case 'live':
    case 'over':
      return {};
  }
}
