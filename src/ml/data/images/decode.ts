/**
 * Decodes PNG and JPEG to RGBA. The decoders are WebAssembly builds of the Rust `png` crate and of MozJPEG, which give
 * the same pixels as Pillow; jpeg-js reads CMYK, which that MozJPEG build does not. Each is loaded on first use.
 * Color profiles and gamma are ignored.
 */
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { DamagedImage, type ImageHeader, withoutPngMetadata } from './header.ts';

// Node's type definitions lack this global.
declare const WebAssembly: {
  readonly Module: new (bytes: Uint8Array) => object;
  readonly Instance: new (module: object, imports: object) => { readonly exports: object };
};

type Rgba = Uint8Array | Uint8ClampedArray;

/**
 * @returns [height, width, 4] as stored, without the orientation applied
 * @throws DamagedImage
 */
export async function decodeImage(bytes: Buffer, header: ImageHeader): Promise<Rgba> {
  // A decoder that fails to load is no damaged image, so it is loaded outside the try block.
  const decode = await (header.type === 'png' ? pngDecoder() : header.isCmyk ? cmykDecoder(header) : jpegDecoder());
  try {
    const { data, width, height } = decode(bytes);
    if (width === header.width && height === header.height && data.length === 4 * width * height) return data;
  } catch (cause) {
    throw new DamagedImage('cannot be decoded', { cause });
  }
  throw new DamagedImage('does not match its header');
}

type Decoder = (bytes: Buffer) => { readonly data: Rgba; readonly width: number; readonly height: number };

const load = createRequire(import.meta.url);
const compile = (file: string): object => new WebAssembly.Module(readFileSync(load.resolve(file)));

let pngModule: object | undefined;

async function pngDecoder(): Promise<Decoder> {
  const { initSync, decode } = await import('@jsquash/png/codec/pkg/squoosh_png.js');
  pngModule ??= compile('@jsquash/png/codec/pkg/squoosh_png_bg.wasm');
  initSync(pngModule);
  return (bytes) => decode(withoutPngMetadata(bytes));
}

async function cmykDecoder({ width, height }: ImageHeader): Promise<Decoder> {
  const { decode } = (await import('jpeg-js')).default;
  const limits = { maxResolutionInMP: (width * height + 1) / 1e6, maxMemoryUsageInMB: 2_048 };
  return (bytes) => decode(bytes, { useTArray: true, ...limits });
}

interface MozJpeg {
  decode(bytes: Uint8Array, applyOrientation: boolean): ReturnType<Decoder>;
}

let jpegModule: object | undefined;
let jpegInstance: Promise<Decoder> | undefined;

/** libjpeg fills in missing pixels with gray and only warns. */
const LOST_PIXELS = /premature end|bad huffman|bad arithmetic|instead of RST/i;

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
    if (LOST_PIXELS.test(warnings)) throw new Error(warnings);
    return image;
  };
}
