import type { SessionContext } from '../../core/session/context.ts';
import type { IslandFeature, SessionHooks } from '../../core/session/feature.ts';
import { EnergyReporter } from './energy-reporter.ts';
import { OwnerRulesEnforcer } from './owner-rules.ts';
import { applyPause, reportPause } from './pause.ts';

/**
 * Energy-aware training. `governor.ts` decides when to pause, `owner-rules.ts` applies that decision between steps,
 * `pause.ts` tells the coordinator, and `energy-reporter.ts` reports the energy used.
 */
export const energyFeature: IslandFeature = {
  messages: { plan: (turn, { plan }) => turn.effect({ kind: 'planned', plan }) },
  events: { ruled: (turn, { rest }) => applyPause(turn, rest) },
  onReady(turn) {
    if (turn.state.rest !== null) reportPause(turn, turn.state.rest);
  },
  session: energySession,
};

function energySession(context: SessionContext): SessionHooks {
  const { platform, connection, counters } = context;
  const rules = platform.rules && new OwnerRulesEnforcer(platform.rules, connection, () => platform.nowMs());
  const reporter = platform.books && new EnergyReporter(platform.books, (message) => context.send(message));
  // Only a run that schedules grid power receives the site's forecast.
  let sharesForecast = false;
  return {
    effects: { planned: ({ plan }) => rules?.planned(plan) },
    onPrepare({ run, job }) {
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
      rules.keepTo(context.state);
      const forecast = sharesForecast ? rules.forecast(context.state, counters.tokensPerS) : undefined;
      if (forecast !== undefined) context.send({ kind: 'forecast', forecast });
    },
    stepDelayMs: () => rules?.pauseMs ?? 0,
    onStep(tokens, computeMs) {
      rules?.stepped(tokens, computeMs);
      reporter?.trained(tokens);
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
