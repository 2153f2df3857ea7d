import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';

/** AdamW's epsilon is rarely as large as this, and a privacy budget is rarely smaller. */
const MIN_PLAUSIBLE_BUDGET = 0.1;

/** Notice at the start of a run. Each island reports its own noise level, which depends on its number of examples. */
export function examplePrivacyNotices({ inner, data }: Job): readonly string[] {
  if (inner.differentialPrivacy === undefined)
    return inner.epsilon >= MIN_PLAUSIBLE_BUDGET
      ? [
          `inner.epsilon ${inner.epsilon} is a setting of AdamW, and gives no privacy. For a privacy budget, set inner.differentialPrivacy.epsilon instead`,
        ]
      : [];
  const { epsilon, delta } = inner.differentialPrivacy;
  return [
    `example-level differential privacy: at most ε ${epsilon} at δ ${delta}; an island that reaches this budget stops training. Islands with fewer examples add more noise`,
    // Shards are ranges of equal length, so an added example can move others from one shard to the next.
    ...(data.private
      ? []
      : [
          "ε covers training on the host's data, but not their preparation: scaling, a new tokenizer, the division into shards, and a validation split by position",
        ]),
  ];
}
