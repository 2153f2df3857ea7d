import type { Job } from '../../protocol/run-file/run-file.ts';

/** Notice at the start of a run. Each island reports its own noise level, which depends on its number of examples. */
export function examplePrivacyNotices({ inner }: Job): readonly string[] {
  if (inner.differentialPrivacy === undefined) return [];
  const { epsilon, delta } = inner.differentialPrivacy;
  return [
    `example-level differential privacy: at most ε ${epsilon} at δ ${delta}; an island that reaches this budget stops training. Islands with fewer examples add more noise`,
  ];
}
