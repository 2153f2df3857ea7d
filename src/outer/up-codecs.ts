import type { CodecName, NumberCodecName } from '../protocol/codec-names.ts';
import { codecFor } from './codecs/index.ts';
import type { Fragment } from './fragments.ts';
import type { OuterSettings } from './settings.ts';

/** A codec that updates of a run may come in, and how many bytes each fragment has in it at most. */
export interface UpCodec {
  readonly codec: CodecName;
  readonly bytes: readonly number[];
}

/** For thin links, from the one that loses least: all of them keep every number, as what sparse ones hold back comes too late (docs/design/decisions.md). */
const THRIFTY: readonly NumberCodecName[] = ['int8', 'int4', 'int2', 'sign'];

export type Exchanging = Pick<OuterSettings, 'upCodec' | 'secureAggregation' | 'sampling' | 'averaging'>;

/**
 * The run's own codec first, then those that are smaller. None, as all have to do the same, where updates are added up under masks; where rules
 * compare them, to which a coarse one would look like a lie; and where only some islands train a round, who keep nothing between two.
 */
export function upCodecsOf(outer: Exchanging, fragments: readonly Fragment[]): readonly UpCodec[] {
  const inCodec = (codec: CodecName): UpCodec => ({
    codec,
    bytes: fragments.map((fragment) => codecFor(codec, fragment).mostBytes),
  });
  const usual = inCodec(outer.upCodec);
  const mayDiffer =
    outer.secureAggregation === undefined && outer.sampling === undefined && JUDGES_NOBODY.has(outer.averaging);
  return mayDiffer ? [usual, ...THRIFTY.map(inCodec).filter((each) => bytesOf(each) < bytesOf(usual))] : [];
}

/** Averaging rules that do not try to exclude Byzantine islands. */
export const JUDGES_NOBODY: ReadonlySet<string> = new Set(['mean', 'radial-directional', 'onwards', 'heloco']);

/** Of the whole model. */
export const bytesOf = ({ bytes }: UpCodec): number => bytes.reduce((sum, each) => sum + each, 0);
