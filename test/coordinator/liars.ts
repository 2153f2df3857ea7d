import type { Content } from '../../src/exchange/protocol/frame.ts';
import type { IslandMessage } from '../../src/exchange/protocol/messages.ts';
import type { Random } from '../../src/util/random.ts';

/**
 * Byzantine behaviors that follow the protocol. A lie sits between an honest island and its connection, where it
 * changes or adds messages. It is independent of the transport, so that the seeded world and benchmarks with real
 * processes can both use it.
 */
export interface Lie {
  /** Replaces a message with zero or more messages. */
  readonly says?: (message: IslandMessage, known: Known) => readonly IslandMessage[];
  /** Replaces an update's header; null drops the update. */
  readonly contributes?: (content: Claim, known: Known) => Claim | null;
  /** A factor on the update's values. */
  readonly scale?: number;
  /** A factor on the learning rates that a real island trains with. */
  readonly rateFactor?: number;
  /** Unsolicited messages that it sends now and then. */
  readonly volunteers?: (known: Known) => readonly IslandMessage[];
  /** How long it keeps a connection before reconnecting. */
  readonly staysMs?: number;
  /** Whether it repeats every message later. */
  readonly repeats?: boolean;
}

export type Claim = Pick<
  Content & { readonly kind: 'contribution' },
  'fragment' | 'version' | 'round' | 'steps' | 'tokens'
>;

/** What any island knows about the run. */
export interface Known {
  readonly random: Random;
  readonly innerSteps: number;
  readonly tokensPerStep: number;
  /** Its version of each fragment. */
  readonly versions: readonly number[];
  /** Parts of an evaluation. */
  readonly parts: number;
  /** The latest evaluation that it was asked to take part in. */
  readonly evaluation: number;
}

const evaluated =
  (answer: { readonly lossSum: number; readonly tokens: number }): NonNullable<Lie['says']> =>
  (message) => [message.kind === 'evaluated' ? { ...message, ...answer } : message];

export const LIES = {
  'is tiny': { scale: 1e-18 },
  'is huge': { scale: 1e18 },
  'is not finite': { scale: Number.NaN },
  'claims all tokens there are': { contributes: (claim) => ({ ...claim, tokens: Number.MAX_SAFE_INTEGER }) },
  'claims all steps there are': {
    contributes: (claim, { tokensPerStep }) => {
      const steps = Math.floor(Number.MAX_SAFE_INTEGER / tokensPerStep);
      return { ...claim, steps, tokens: steps * tokensPerStep };
    },
  },
  'is due at once': {
    contributes: (claim, { innerSteps, tokensPerStep }) => {
      const steps = Math.max(claim.steps, innerSteps);
      return { ...claim, steps, tokens: steps * tokensPerStep };
    },
    volunteers: ({ versions }) =>
      versions.map((version, fragment) => ({ kind: 'due' as const, fragment, version, slackMs: 0 })),
  },
  'is never due': { says: (message) => (message.kind === 'due' ? [] : [message]) },
  'is ready again and again': {
    contributes: (claim, { innerSteps, tokensPerStep }) => {
      const steps = Math.max(claim.steps, innerSteps);
      return { ...claim, steps, tokens: steps * tokensPerStep };
    },
    volunteers: ({ versions }) => [
      { kind: 'ready' as const, restored: '000001' },
      ...versions.map((version, fragment) => ({ kind: 'due' as const, fragment, version, slackMs: 0 })),
    ],
  },
  'never answers evaluate': { says: (message) => (message.kind === 'evaluated' ? [] : [message]) },
  'evaluates to nothing': { says: evaluated({ lossSum: 0, tokens: 0 }) },
  'evaluates politely': { says: evaluated({ lossSum: 1, tokens: 100 }) },
  'evaluates boastfully': { says: evaluated({ lossSum: 1, tokens: Number.MAX_SAFE_INTEGER }) },
  'answers for others': {
    volunteers: ({ evaluation, parts }) =>
      Array.from({ length: parts }, (_, part) => ({
        kind: 'evaluated' as const,
        evaluation,
        part,
        lossSum: 1,
        tokens: 100,
      })),
  },
  'counts rounds wrongly': { contributes: (claim, { random }) => ({ ...claim, round: random.integer(1e6) }) },
  'hands in for other versions': {
    contributes: (claim, { random }) => ({ ...claim, version: Math.max(0, claim.version - 2 + random.integer(5)) }),
  },
  'never hands in': { contributes: () => null },
  'claims to be infinitely fast': {
    says: (message) =>
      message.kind === 'progress' ? [{ ...message, tokens: Number.MAX_SAFE_INTEGER, computeS: 1e-300 }] : [message],
  },
  'says everything twice': { repeats: true },
  'comes and goes': { staysMs: 1_500 },
} as const satisfies Readonly<Record<string, Lie>>;

export type LieName = keyof typeof LIES;
