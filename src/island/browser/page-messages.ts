import type { Ending } from '../runtime.ts';
import type { DeviceNow, VisitorSettings } from './visitor-rules.ts';

/** Messages between the page and the island's Web Worker. */

export interface IslandStart {
  readonly kind: 'start';
  readonly url: string;
  readonly name: string;
  readonly invitation: string | null;
  readonly version: string;
  readonly device: 'webgpu' | 'wasm';
  readonly threads: number;
  readonly timeZone: string;
  readonly wishes: VisitorSettings;
  readonly now: DeviceNow;
}

export type ToIsland =
  | IslandStart
  | { readonly kind: 'wishes'; readonly wishes: VisitorSettings }
  | { readonly kind: 'device'; readonly now: DeviceNow }
  /** Leaves the run gracefully. */
  | { readonly kind: 'leave' };

export interface BrowserIslandStatus {
  readonly state: 'joining' | 'waiting' | 'training' | 'away';
  /** Whether the island has lost its host, and tries to reconnect. */
  readonly isCutOff: boolean;
  /** Why training is paused, and how to resume it; null while not paused. */
  readonly why: string | null;
  readonly fix: string | null;
  readonly steps: number;
  readonly tokens: number;
  readonly tokensPerS: number;
  readonly loss: number | null;
  /** Number of merges with a receipt signed by the host, and the tokens they cover. */
  readonly merges: number;
  readonly mergedTokens: number;
  readonly bytes: number;
}

export type FromIsland =
  | { readonly kind: 'news'; readonly news: BrowserIslandStatus }
  | { readonly kind: 'said'; readonly sentence: string }
  | { readonly kind: 'ended'; readonly ending: Ending }
  | { readonly kind: 'failed'; readonly what: string; readonly remedy: string };
