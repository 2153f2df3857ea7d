import type { Ending } from '../runtime.ts';
import type { DeviceNow, VisitorWishes } from './visitor-rules.ts';

/** What a page and its island's worker say to each other. */

export interface IslandStart {
  readonly kind: 'start';
  /** The coordinator's WebSocket. */
  readonly url: string;
  readonly name: string;
  readonly invitation: string | null;
  readonly version: string;
  readonly device: 'webgpu' | 'wasm';
  readonly threads: number;
  readonly timeZone: string;
  readonly wishes: VisitorWishes;
  readonly now: DeviceNow;
}

export type ToIsland =
  | IslandStart
  | { readonly kind: 'wishes'; readonly wishes: VisitorWishes }
  | { readonly kind: 'device'; readonly now: DeviceNow }
  /** Leaves the run in good order. */
  | { readonly kind: 'leave' };

/** What the visitor sees of his island. */
export interface IslandNews {
  readonly state: 'joining' | 'waiting' | 'training' | 'away';
  /** Why it rests, what comes next, and what helps; null while it does not. */
  readonly why: string | null;
  readonly fix: string | null;
  readonly steps: number;
  readonly tokens: number;
  readonly tokensPerS: number;
  readonly loss: number | null;
  /** Merges in which the host has signed that it took part, and tokens of them. */
  readonly merges: number;
  readonly mergedTokens: number;
  readonly bytes: number;
}

export type FromIsland =
  | { readonly kind: 'news'; readonly news: IslandNews }
  | { readonly kind: 'said'; readonly sentence: string }
  | { readonly kind: 'ended'; readonly ending: Ending }
  | { readonly kind: 'failed'; readonly what: string; readonly remedy: string };
