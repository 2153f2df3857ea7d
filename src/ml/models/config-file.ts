/** Reads a model's `config.json` or `adapter_config.json`. */
import { z } from 'zod';
import { readRecord } from '../../util/json-file.ts';
import { parsedFile } from '../../util/parsed-files.ts';
import { type ConfigReader, configReader, objectReader, withTaggedFloats } from './config-reader.ts';
import { readText } from './shards.ts';
import type { JsonObject } from './text-config.ts';

const { rawJSON } = JSON as unknown as { rawJSON(source: string): object };

/** A Hugging Face configuration file that Heliotrope wrote. @returns undefined if missing @throws DamagedFileError */
export const readConfigFile = (file: string): Readonly<Record<string, unknown>> | undefined =>
  readRecord(file, z.looseObject({}));

/** A user's file, whose values a host gets from its reader. @throws HelioError HELIO-3001 unless it is a JSON object */
export function readConfig(file: string): ConfigReader {
  const json = parsedFile(file, () => configReader(readText(file), file).json);
  return objectReader(json, file);
}

/** Keeps `30.0` as written. JavaScript would save it as `30`, and `transformers` rejects an integer in a float field. */
export function readConfigKeepingFloats(file: string): JsonObject {
  // Raw JSON cannot be sent to another process. A `String` object can, and differs from every JSON value.
  const parse = (): unknown =>
    JSON.parse(withTaggedFloats(readText(file)), (_, value: unknown, context?: { readonly source: string }) =>
      Number.isInteger(value) && /[.e]/i.test(context!.source) ? Object(context!.source) : value,
    );
  return withRawNumbers(parsedFile(file, parse, 'floats')) as JsonObject;
}

function withRawNumbers(value: unknown): unknown {
  if (value instanceof String) return rawJSON(String(value));
  if (Array.isArray(value)) return value.map(withRawNumbers);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([key, inner]) => [key, withRawNumbers(inner)]));
}
