import type { CodecName, NumberCodecName } from '../protocol/codec-names.ts';
import { codecFor } from './codecs/index.ts';
import type { Fragment } from './fragments/fragments.ts';
import type { OuterSettings } from './settings.ts';

/** An allowed upload codec, with the maximum payload size of each fragment. */
export interface UpCodec {
  readonly codec: CodecName;
  readonly bytes: readonly number[];
}

/** Fallbacks for slow links, most precise first. Sparse codecs would hold back too much (docs/design/decisions.md). */
const FALLBACK_CODECS: readonly NumberCodecName[] = ['int8', 'int4', 'int2', 'sign'];

export type Exchanging = Pick<
  OuterSettings,
  'upCodec' | 'fastLinkCodec' | 'schedule' | 'secureAggregation' | 'sampling' | 'averaging'
>;

/**
 * The run's upload codec, followed by the smaller fallbacks. Empty if all islands must use the same codec: under secure
 * aggregation, under robust rules (a coarse update would look like an outlier), under client sampling (islands keep
 * no residual between rounds), and with a fixed schedule.
 */
export function upCodecsOf(outer: Exchanging, fragments: readonly Fragment[]): readonly UpCodec[] {
  const inCodec = (codec: CodecName): UpCodec => ({
    codec,
    bytes: fragments.map((fragment) => codecFor(codec, fragment).mostBytes),
  });
  const usual = inCodec(outer.upCodec);
  if (!mayDifferInCodec(outer)) return [];
  return [usual, ...FALLBACK_CODECS.map(inCodec).filter((each) => bytesOf(each) < bytesOf(usual))];
}

export const mayDifferInCodec = (outer: Exchanging): boolean =>
  outer.schedule !== 'fixed' &&
  outer.secureAggregation === undefined &&
  outer.sampling === undefined &&
  NON_ROBUST_RULES.has(outer.averaging);

/** Averaging rules that do not try to exclude Byzantine islands. */
export const NON_ROBUST_RULES: ReadonlySet<string> = new Set(['mean', 'radial-directional', 'onwards', 'heloco']);

/** Maximum payload size of the whole model. */
export const bytesOf = ({ bytes }: UpCodec): number => bytes.reduce((sum, each) => sum + each, 0);
