import { maxWeightRatioOf } from '../../../exchange/outer/example-weights.ts';
import { innerStepsAt, type OuterSettings } from '../../../exchange/outer/settings.ts';
import { HelioError } from '../../../util/errors.ts';
import type { SessionContext } from '../../core/session/context.ts';
import type { IslandFeature, SessionHooks } from '../../core/session/feature.ts';
import type { IslandState } from '../../core/state.ts';
import { malformedMessage } from '../../core/transition.ts';
import { maskContext, SecAggClient } from './client.ts';

/** Secure aggregation: the island masks its updates and helps to unmask their sum. The protocol is in `client.ts`. */
export const secaggFeature: IslandFeature = {
  messages: {
    witness: (turn, message) => turn.effect({ kind: 'unmask', message }),
    unmask: (turn, message) => turn.effect({ kind: 'unmask', message }),
  },
  onWelcome: (turn, { job }) => requireAsSecure(turn.state, job.outer),
  onPull(turn, { version, sum }) {
    if ((sum === undefined) !== (turn.state.work!.outer.secureAggregation === undefined))
      throw malformedMessage(
        `requested ${sum === undefined ? 'an unmasked' : 'a masked'} update, contrary to the run's settings`,
      );
    return sum === undefined ? {} : { masked: { version, sum } };
  },
  session: secaggSession,
};

function secaggSession(context: SessionContext): SessionHooks {
  const { platform, exchange } = context;
  const client = new SecAggClient(platform.name, platform.identity, platform);
  /** The run's settings with the current inner steps per round, to check that enough sites trained substantially. */
  const runAt = (fragment: number) => {
    const { work, newest } = context.state;
    const innerSteps = innerStepsAt(work!.outer, newest[fragment]?.runStep ?? 0);
    return { ...work!, outer: { ...work!.outer, innerSteps }, hostKey: context.hostKey };
  };
  return {
    helloFields: async ({ secure, run }) => (secure ? { masking: await client.maskingKey(run) } : {}),
    async planUpload({ content, masked }, own) {
      if (masked === undefined) return undefined;
      const { fragment } = content;
      const { run, outer } = runAt(fragment);
      const { runStep } = context.state.newest[fragment]!;
      const model = await maskContext({ ...context.given, runStep, fragment: context.globalBytes(fragment) });
      const { hiding, shares } = await client.mask(run, outer, masked.version, masked.sum, {
        ...content,
        model,
        examples: context.state.examples,
      });
      return {
        encoded: context.traced('exchange', 'mask', async () => {
          const { encoded, clipped } = await exchange.contributeMasked(fragment, own, hiding);
          if (clipped > 0)
            platform.say(
              `${clipped} parameters changed by more than ${hiding.rule.secureAggregation.range} in this round and were clipped: raise outer.secureAggregation.range, or lower inner.learningRate`,
            );
          return encoded;
        }),
        // The secret shares for the committee must arrive before the masked update.
        beforeUpload: (hash) => context.send({ ...shares, hash }),
      };
    },
    scoreMasker: (sum) => client.scoreMasker(runAt(0), sum),
    effects: {
      async unmask({ message }) {
        const run = runAt(message.fragment);
        const replies =
          message.kind === 'unmask' ? await client.unmask(run, message) : [await client.witness(run, message)];
        for (const reply of replies) if (reply !== undefined) context.send(reply);
      },
    },
    async onTransfer({ kind }) {
      const { work } = context.state;
      if (kind === 'merged' && work?.outer.secureAggregation !== undefined)
        context.send({ kind: 'masking', ...(await client.renewMaskingKey(work.run)) });
    },
  };
}

/** Refuses a reconnection that would weaken secure aggregation or change the differential privacy settings. */
function requireAsSecure({ work }: IslandState, { secureAggregation, differentialPrivacy }: OuterSettings): void {
  const before = work?.outer;
  const masked = before?.secureAggregation;
  const isHidden =
    masked === undefined || (secureAggregation !== undefined && secureAggregation.minSites >= masked.minSites);
  const isShared = masked?.committee !== 'all' || secureAggregation?.committee === 'all';
  const isNoisy =
    JSON.stringify(before?.differentialPrivacy ?? differentialPrivacy) === JSON.stringify(differentialPrivacy);
  if (masked && secureAggregation && maxWeightRatioOf(secureAggregation) > maxWeightRatioOf(masked))
    throw new HelioError(
      'HELIO-4011',
      `The coordinator raised outer.secureAggregation.maxWeightRatio from ${maxWeightRatioOf(masked)} to ${maxWeightRatioOf(secureAggregation)} after this island joined.`,
      'Ask the host why. Join again only if you agree.',
    );
  if (isHidden && isShared && isNoisy) return;
  const now = !isHidden
    ? `aggregated over at least ${secureAggregation?.minSites ?? 1} islands, not ${masked.minSites} as`
    : isShared
      ? 'with different privacy noise than'
      : 'that a subset of the islands can unmask, instead of only all islands together as';
  throw new HelioError(
    'HELIO-4011',
    `The coordinator requested updates ${now} when this island joined.`,
    'This island left the run without revealing anything. Ask the host for an explanation.',
  );
}
