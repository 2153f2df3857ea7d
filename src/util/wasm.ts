type Exports = Readonly<Record<string, unknown>>;

/** The subset of the WebAssembly API used here. TypeScript declares it only in the DOM library. */
declare const WebAssembly: {
  readonly Module: new (bytes: Uint8Array) => object;
  readonly Instance: new (module: object) => { readonly exports: Exports };
};

/** Instantiates a module from kernels/. `place` gives the offset in `buffer` that an exported global holds. */
export function loadWasm(base64: string): { exports: Exports; buffer: ArrayBuffer; place: (name: string) => number } {
  const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
  const { exports } = new WebAssembly.Instance(new WebAssembly.Module(bytes));
  const { buffer } = exports.memory as { readonly buffer: ArrayBuffer };
  return { exports, buffer, place: (name) => (exports[name] as { readonly value: number }).value };
}

export interface WasmMemory {
  readonly buffer: ArrayBuffer;
  grow(pages: number): number;
}

const PAGE_BYTES = 2 ** 16;

/** Grows a memory to at least `bytes`, which detaches its earlier buffer. */
export function reserveBytes(memory: WasmMemory, bytes: number): void {
  const missingBytes = bytes - memory.buffer.byteLength;
  if (missingBytes > 0) memory.grow(Math.ceil(missingBytes / PAGE_BYTES));
}
