/**
 * Decodes PNG and JPEG to RGBA. The decoders are WebAssembly builds of the Rust `png` crate and of MozJPEG, which give
 * the same pixels as Pillow; jpeg-js reads CMYK, which that MozJPEG build does not. Each is loaded on first use.
 * Color profiles and gamma are ignored.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { foreignCode } from '../../util/foreign-errors.ts';
import { DamagedImage, type ImageHeader, withoutPngMetadata } from './header.ts';

// Node's type definitions lack this global.
declare const WebAssembly: {
  readonly Module: { new (bytes: Uint8Array): object; imports(module: object): { readonly name: string }[] };
  readonly Instance: new (module: object, imports: object) => { readonly exports: object };
};

type Rgba = Uint8Array | Uint8ClampedArray;

/** Decodes to [height, width, 4] without applying the orientation. Throws {@link DamagedImage} on failure. */
export async function decodeImage(bytes: Buffer, header: ImageHeader): Promise<Rgba> {
  // Loaded outside the try block, so that a load failure is not reported as a damaged image.
  const decode = await (header.type === 'png' ? pngDecoder() : header.isCmyk ? cmykDecoder() : jpegDecoder());
  return decodeWith(decode, bytes, header);
}

/** Like {@link decodeImage}, with every decoder loaded ahead. Use it only on files that have been decoded before. */
export async function loadDecoders(): Promise<(bytes: Buffer, header: ImageHeader) => Rgba> {
  const [cmyk, jpeg] = await Promise.all([cmykDecoder(), jpegDecoder()]);
  return (bytes, header) =>
    decodeWith(header.type === 'png' ? pngDecoder() : header.isCmyk ? cmyk : jpeg, bytes, header);
}

function decodeWith(decode: Decoder, bytes: Buffer, header: ImageHeader): Rgba {
  try {
    const { data, width, height } = decode(bytes, header);
    if (width === header.width && height === header.height && data.length === 4 * width * height) return data;
  } catch (cause) {
    throw new DamagedImage('cannot be decoded', { cause });
  }
  throw new DamagedImage('does not match its header');
}

type Decoder = (
  bytes: Buffer,
  header: ImageHeader,
) => { readonly data: Rgba; readonly width: number; readonly height: number };

const load = createRequire(import.meta.url);
const compile = (file: string): object => new WebAssembly.Module(readFileSync(load.resolve(file)));

interface PngExports {
  readonly memory: { readonly buffer: ArrayBuffer };
  __wbindgen_start(): void;
  __externref_table_dealloc(reference: number): void;
  __wbindgen_malloc(bytes: number, alignment: number): number;
  __wbindgen_free(pointer: number, bytes: number, alignment: number): void;
  /** Takes ownership of the file's bytes, and passes the pixels to an imported function. */
  decode(pointer: number, bytes: number): readonly [reference: number];
}

let pngModule: object | undefined;
let pngInstance: Decoder | undefined;

function pngDecoder(): Decoder {
  pngInstance ??= startPng();
  return pngInstance;
}

/**
 * The package's own wrapper keeps one instance for ever. Each error leaks that instance's stack and heap, until it fails
 * on valid files too. So the module is instantiated here, and replaced after an error.
 */
function startPng(): Decoder {
  pngModule ??= compile('@jsquash/png/codec/pkg/squoosh_png_bg.wasm');
  let image: ReturnType<Decoder> | undefined;
  const takePixels = (pointer: number, length: number, width: number, height: number): number => {
    image = { data: new Uint8Array(wasm.memory.buffer, pointer >>> 0, length).slice(), width, height };
    wasm.__wbindgen_free(pointer, length, 1);
    return 0;
  };
  const fail = (): never => {
    throw new Error('invalid PNG data');
  };
  // The table of references needs no initial values, because no result is read from it.
  const importOf = (name: string): unknown =>
    name.startsWith('__wbg_new_with_owned_u8') ? takePixels : name.endsWith('_externref_table') ? () => {} : fail;
  const imports = Object.fromEntries(WebAssembly.Module.imports(pngModule).map(({ name }) => [name, importOf(name)]));
  const wasm = new WebAssembly.Instance(pngModule, { './squoosh_png_bg.js': imports }).exports as PngExports;
  wasm.__wbindgen_start();
  return (bytes) => {
    const file = withoutPngMetadata(bytes);
    try {
      const pointer = wasm.__wbindgen_malloc(file.length, 1) >>> 0;
      new Uint8Array(wasm.memory.buffer).set(file, pointer);
      const [reference] = wasm.decode(pointer, file.length);
      wasm.__externref_table_dealloc(reference);
      return image ?? fail();
    } catch (error) {
      pngInstance = undefined;
      throw error;
    } finally {
      image = undefined;
    }
  };
}

async function cmykDecoder(): Promise<Decoder> {
  const { decode } = (await import('jpeg-js')).default;
  return (bytes, { width, height }) =>
    decode(bytes, { useTArray: true, maxResolutionInMP: (width * height + 1) / 1e6, maxMemoryUsageInMB: 2_048 });
}

interface MozJpeg {
  decode(bytes: Uint8Array, applyOrientation: boolean): ReturnType<Decoder>;
}

let jpegModule: object | undefined;
let jpegInstance: Promise<Decoder> | undefined;

function jpegDecoder(): Promise<Decoder> {
  jpegInstance ??= startMozJpeg();
  return jpegInstance;
}

async function startMozJpeg(): Promise<Decoder> {
  const imported: { default: unknown } = await import('@jsquash/jpeg/codec/dec/mozjpeg_dec.js');
  jpegModule ??= compile('@jsquash/jpeg/codec/dec/mozjpeg_dec.wasm');
  let warnings = '';
  const mozJpeg = await (imported.default as (options: object) => Promise<MozJpeg>)({
    noInitialRun: true,
    printErr(line: string) {
      warnings += `${line}\n`;
    },
    instantiateWasm(imports: object, done: (instance: object) => void) {
      const instance = new WebAssembly.Instance(jpegModule!, imports);
      done(instance);
      return instance.exports;
    },
  });
  return (bytes) => {
    warnings = '';
    let image: ReturnType<Decoder>;
    try {
      image = mozJpeg.decode(bytes, false);
    } catch (error) {
      // libjpeg exits on a fatal error and frees nothing, so the next image gets a new instance.
      jpegInstance = undefined;
      throw error;
    }
    if (foreignCode('libjpeg', warnings) === 'lost-pixels') throw new Error(warnings);
    return image;
  };
}
