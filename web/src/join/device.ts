import type { DeviceNow } from '../../../src/island/browser/visitor-rules.ts';

/** The compute backend of this browser. */
export interface Engine {
  readonly device: 'webgpu' | 'wasm';
  readonly threads: number;
  /** Shown to the visitor. */
  readonly name: string;
  /** The compressed size of the backend's runtime files. */
  readonly downloadBytes: number;
  /** Why the backend is slower than it could be, if it is. */
  readonly note: string | null;
}

interface Adapter {
  readonly isFallbackAdapter?: boolean;
  readonly info?: { readonly isFallbackAdapter?: boolean; readonly vendor?: string; readonly architecture?: string };
}

/** Explains why no backend is available. Web Crypto and file storage need a secure context: HTTPS or localhost. */
export const whyNoEngine = (): string =>
  isSecureContext
    ? 'This browser does not support WebAssembly. Use an up-to-date browser.'
    : 'Training in a browser requires HTTPS, but this page was loaded over HTTP. Ask for an https:// link.';

/**
 * Selects WebGPU if available, otherwise WebAssembly on half of the CPU threads so that the device stays responsive.
 */
export async function findEngine(): Promise<Engine | undefined> {
  if (typeof WebAssembly === 'undefined' || typeof Worker === 'undefined' || !isSecureContext) return undefined;
  const { gpu } = navigator as { gpu?: { requestAdapter(): Promise<Adapter | null> } };
  const adapter = await gpu?.requestAdapter().catch(() => null);
  // A software WebGPU adapter is slower than WebAssembly.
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
      name: model === '' ? 'your GPU' : `your GPU (${model})`,
      downloadBytes: 6_500_000,
      note: null,
    };
  }
  const cores = navigator.hardwareConcurrency || 1;
  const threads = crossOriginIsolated ? Math.max(1, Math.floor(cores / 2)) : 1;
  return {
    device: 'wasm',
    threads,
    name: threads === 1 ? 'one CPU core' : `${threads} of your ${cores} CPU threads`,
    downloadBytes: 3_500_000,
    note: crossOriginIsolated ? null : 'This browser limits the page to one thread.',
  };
}

interface Battery extends EventTarget {
  readonly charging: boolean;
  readonly level: number;
}

/** Reports the power source and tab visibility, now and on every change. @returns a function that unsubscribes */
export function watchDevice(onChange: (now: DeviceNow) => void): () => void {
  let battery: Battery | undefined;
  const report = (): void =>
    onChange({
      // A machine without a battery reports a full battery that is charging.
      power: battery === undefined ? 'unknown' : battery.charging ? 'mains' : 'battery',
      isHidden: document.visibilityState === 'hidden',
    });
  const { getBattery } = navigator as { getBattery?: () => Promise<Battery> };
  void getBattery?.call(navigator).then(
    (found) => {
      battery = found;
      found.addEventListener('chargingchange', report);
      report();
    },
    () => {},
  );
  document.addEventListener('visibilitychange', report);
  report();
  return () => {
    document.removeEventListener('visibilitychange', report);
    battery?.removeEventListener('chargingchange', report);
  };
}
