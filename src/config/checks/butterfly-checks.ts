import { codecParts } from '../../protocol/codec-names.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { Rule } from './rule.ts';

/** Contradictions of a run file that `outer-checks.ts` refuses: what islands cannot do that add up among each other. */
export function butterflyRules({ outer, model, data }: Job): readonly Rule[] {
  if (outer.topology !== 'butterfly') return [];
  const star = 'or outer.topology, and the coordinator adds up.';
  return [
    {
      broken: outer.averaging !== 'mean',
      what: `outer.averaging ${outer.averaging} compares whole updates, and with outer.topology butterfly nobody has one but its island.`,
      remedy: `Leave outer.averaging out, ${star}`,
    },
    {
      broken: codecParts(outer.upCodec).kind !== 'numbers',
      what: `outer.upCodec ${outer.upCodec} leaves numbers out, and with outer.topology butterfly updates are added up in parts that have all.`,
      remedy: `Choose int4 or another codec of all numbers, ${star}`,
    },
    {
      broken: outer.secureAggregation !== undefined,
      what: 'outer.secureAggregation hides updates from everybody, and with outer.topology butterfly islands show them to each other.',
      remedy: 'Choose one of them.',
    },
    {
      broken: 'private' in data && data.private === true,
      what: 'data.private has islands work on data of their own, and with outer.topology butterfly they would show their updates to each other.',
      remedy: 'Leave outer.topology out: then only the coordinator sees them, or with outer.secureAggregation nobody.',
    },
    {
      broken: model.architecture === 'external',
      what: 'outer.topology butterfly is for islands of Heliotrope itself, and those of PyTorch hand in to the coordinator.',
      remedy: 'Leave outer.topology out.',
    },
  ];
}
