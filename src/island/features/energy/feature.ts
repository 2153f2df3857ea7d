import type { IslandMessage } from '../../../exchange/protocol/messages.ts';
import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import type { RunEnergyLog } from '../../core/platform.ts';
import type { SessionContext } from '../../core/session/context.ts';
import type { IslandFeature, SessionHooks } from '../../core/session/feature.ts';
import { OwnerRulesEnforcer } from './owner-rules.ts';
import { applyPause, reportPause } from './pause.ts';

/**
 * Reports the run's energy totals from the owner's energy log: at a merge if they changed, and on every new connection.
 * Totals are cumulative, so the next report makes up for a lost one.
 */
export class EnergyReporter {
  readonly #log: RunEnergyLog;
  readonly #send: (message: IslandMessage & { readonly kind: 'energy' }) => void;
  #sent: RunEnergyLog['handIn'];

  constructor(log: RunEnergyLog, send: (message: IslandMessage & { readonly kind: 'energy' }) => void) {
    this.#log = log;
    this.#send = send;
  }

  begin(run: string, island: string): void {
    this.#log.begin(run, island);
  }

  trained(tokens: number): void {
    this.#log.trained(tokens);
  }

  /** Resends the island's energy totals after a reconnection, because the coordinator may have lost them. */
  connected(): void {
    this.#sent = undefined;
    this.news();
  }

  /** Sends the island's energy totals if they changed since the last report. */
  news(): void {
    const { handIn } = this.#log;
    if (handIn === undefined || handIn.totals === this.#sent?.totals) return;
    this.#sent = handIn;
    this.#send({ kind: 'energy', ...handIn });
  }

  /** Records and reports the energy used before a pause. */
  rests(rest: ExplainedStatus): void {
    this.#log.settle(rest);
    this.news();
  }

  /** Records and reports the final totals when the island leaves the run. */
  leaves(): void {
    this.#log.settle(null);
    this.news();
    this.#log.end();
  }
}

/**
 * Energy-aware training. `governor.ts` decides when to pause, `owner-rules.ts` applies that decision between steps,
 * `pause.ts` tells the coordinator, and {@link EnergyReporter} reports the energy used.
 */
export const energyFeature: IslandFeature = {
  messages: { plan: (turn, { plan }) => turn.effect({ kind: 'planned', plan }) },
  events: { ruled: (turn, { rest }) => applyPause(turn, rest) },
  onReady(turn) {
    if (turn.state.rest !== null) reportPause(turn, turn.state.rest, true);
  },
  // The coordinator asks a paused island for an update only if the island has reported work in this round.
  onOverlapKept(turn) {
    if (turn.state.rest !== null && turn.state.link === 'joined') reportPause(turn, turn.state.rest);
  },
  session: energySession,
};

function energySession(context: SessionContext): SessionHooks {
  const { platform, connection, counters } = context;
  const rules = platform.rules && new OwnerRulesEnforcer(platform.rules, connection, () => platform.nowMs());
  const reporter = platform.books && new EnergyReporter(platform.books, (message) => context.send(message));
  // Only a run that schedules grid power receives the site's forecast.
  let sharesForecast = false;
  // A rollout island is never due, so it reports after its steps.
  let reportsEachStep = false;
  return {
    effects: { planned: ({ plan }) => rules?.planned(plan) },
    onPrepare({ run, job, role }) {
      reportsEachStep = role === 'rollout';
      reporter?.begin(run, platform.name);
      sharesForecast = job.energy.plan !== undefined;
    },
    async beforeMerges() {
      if (rules === undefined) return;
      const pause = rules.news(context.state);
      if (pause !== undefined) {
        context.reportProgress();
        if (pause !== null) reporter?.rests(pause);
        await context.dispatch({ kind: 'ruled', rest: pause });
      }
      rules.keepTo(context.state, context.owesAnswers);
      const forecast = sharesForecast ? rules.forecast(context.state, counters.tokensPerS) : undefined;
      if (forecast !== undefined) context.send({ kind: 'forecast', forecast });
    },
    stepDelayMs: () => rules?.pauseMs ?? 0,
    onStep(tokens, computeMs) {
      rules?.stepped(tokens, computeMs);
      reporter?.trained(tokens);
      if (reportsEachStep) reporter?.news();
    },
    beforeSend({ kind }) {
      if (kind === 'due') reporter?.news();
    },
    afterSend({ kind }) {
      if (kind === 'ready') reporter?.connected();
    },
    onLeave: () => reporter?.leaves(),
  };
}
