import { codecParts } from '../../protocol/codec-names.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { Rule } from './rule.ts';

export function butterflyRules({ outer, model, data }: Job): readonly Rule[] {
  if (outer.topology !== 'butterfly') return [];
  const star = 'or remove outer.topology so that the coordinator aggregates.';
  return [
    {
      broken: outer.averaging !== 'mean',
      what: `outer.averaging ${outer.averaging} compares whole updates, but with outer.topology butterfly each update is split among the islands.`,
      remedy: `Remove outer.averaging, ${star}`,
    },
    {
      broken: codecParts(outer.upCodec).kind !== 'numbers',
      what: `outer.upCodec ${outer.upCodec} does not send every element, but outer.topology butterfly sums dense slices of the updates.`,
      remedy: `Choose a dense codec such as int4, ${star}`,
    },
    {
      broken: outer.secureAggregation !== undefined,
      what: 'outer.secureAggregation hides individual updates, but with outer.topology butterfly islands send them to each other.',
      remedy: 'Choose one of them.',
    },
    {
      broken: 'private' in data && data.private === true,
      what: "With data.private each island trains on its own data, but with outer.topology butterfly islands would see each other's updates.",
      remedy:
        'Remove outer.topology so that only the coordinator sees updates. Add outer.secureAggregation to hide them from it too.',
    },
    {
      broken: model.architecture === 'external',
      what: "outer.topology butterfly needs Heliotrope's built-in islands. PyTorch islands upload to the coordinator.",
      remedy: 'Remove outer.topology.',
    },
  ];
}
