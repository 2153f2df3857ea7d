import type { DeviceNow } from '../../../src/island/browser/visitor-rules.ts';

/** What this browser computes with. */
export interface Engine {
  readonly device: 'webgpu' | 'wasm';
  readonly threads: number;
  /** For the visitor. */
  readonly name: string;
  /** What its engine's files have, packed. */
  readonly downloadBytes: number;
  /** Why it is slower than it might be, and what helps. */
  readonly note: string | null;
}

interface Adapter {
  readonly isFallbackAdapter?: boolean;
  readonly info?: { readonly isFallbackAdapter?: boolean; readonly vendor?: string; readonly architecture?: string };
}

/** Why there is no engine. Keys, hashes and files are for encrypted pages alone, and for this very machine. */
export const whyNone = (): string =>
  isSecureContext
    ? 'This browser cannot run WebAssembly. Use a current one.'
    : 'The page came without encryption, and browsers let only encrypted pages train. Ask the host for an https:// link.';

/** A graphics card where the browser lets pages use one, otherwise the processor: half of its threads, so that the device stays usable. */
export async function findEngine(): Promise<Engine | undefined> {
  if (typeof WebAssembly === 'undefined' || typeof Worker === 'undefined' || !isSecureContext) return undefined;
  const { gpu } = navigator as { gpu?: { requestAdapter(): Promise<Adapter | null> } };
  const adapter = await gpu?.requestAdapter().catch(() => null);
  // One in software computes slower than the processor does by itself.
  const isReal =
    adapter &&
    !(adapter.isFallbackAdapter ?? adapter.info?.isFallbackAdapter ?? false) &&
    !/swiftshader|llvmpipe/i.test(adapter.info?.architecture ?? '');
  if (isReal) {
    const { vendor = '', architecture = '' } = adapter.info ?? {};
    const model = [vendor, architecture].filter(Boolean).join(' ');
    return {
      device: 'webgpu',
      threads: 1,
      name: model === '' ? 'your graphics card' : `your graphics card (${model})`,
      downloadBytes: 6_500_000,
      note: null,
    };
  }
  const cores = navigator.hardwareConcurrency || 1;
  const threads = crossOriginIsolated ? Math.max(1, Math.floor(cores / 2)) : 1;
  return {
    device: 'wasm',
    threads,
    name: threads === 1 ? 'one core of your processor' : `${threads} of the ${cores} threads of your processor`,
    downloadBytes: 3_500_000,
    note: crossOriginIsolated ? null : 'This browser allows pages one thread only.',
  };
}

interface Battery extends EventTarget {
  readonly charging: boolean;
  readonly level: number;
}

/** Tells what the device says of itself, now and whenever it changes. @returns a function that ends it */
export function watchDevice(tell: (now: DeviceNow) => void): () => void {
  let battery: Battery | undefined;
  const look = (): void =>
    tell({
      // A machine without a battery says that it charges one that is full.
      power: battery === undefined ? 'unknown' : battery.charging ? 'mains' : 'battery',
      isHidden: document.visibilityState === 'hidden',
    });
  const { getBattery } = navigator as { getBattery?: () => Promise<Battery> };
  void getBattery?.call(navigator).then(
    (found) => {
      battery = found;
      found.addEventListener('chargingchange', look);
      look();
    },
    () => {},
  );
  document.addEventListener('visibilitychange', look);
  look();
  return () => {
    document.removeEventListener('visibilitychange', look);
    battery?.removeEventListener('chargingchange', look);
  };
}
