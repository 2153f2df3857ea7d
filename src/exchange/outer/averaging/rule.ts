import { type Fragment, unpack } from '../fragments/fragments.ts';

/** Input of an averaging rule: the islands' updates to one fragment, each as a flat array. */
export interface HandedIn {
  readonly fragment: Fragment;
  /** Each island's pseudo-gradient Δₘ = θ − θₘ. */
  readonly deltas: readonly Float32Array[];
  /** Normalized weights; they sum to 1. */
  readonly shares: readonly number[];
  /** Number of Byzantine islands to tolerate. */
  readonly faulty: number;
  /** Momentum buffer v of the outer optimizer. */
  readonly momentum: Float32Array;
  /** Momentum coefficient μ. */
  readonly momentumDecay: number;
}

/** Writes an average of Δₘ into `into`, which starts as zeros. */
export type Rule = (into: Float32Array, updates: HandedIn) => void;

/** Applies a rule to each tensor separately, for rules defined on per-tensor norms and directions. */
export const eachTensor =
  (rule: (into: Float32Array, part: HandedIn, role: Fragment['tensors'][number]['role']) => void): Rule =>
  (into, updates) => {
    const { fragment, deltas, momentum } = updates;
    const roles = new Map(fragment.tensors.map(({ name, role }) => [name, role]));
    const parts = deltas.map((delta) => unpack(fragment, delta));
    const momenta = unpack(fragment, momentum);
    for (const [name, place] of unpack(fragment, into))
      rule(
        place,
        { ...updates, deltas: parts.map((part) => part.get(name)!), momentum: momenta.get(name)! },
        roles.get(name)!,
      );
  };
