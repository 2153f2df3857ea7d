/**
 * Generates schema/*.schema.json from the Zod schemas of user-written files. With `--check`, only verifies that they
 * are current.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { islandsSchema } from '../../src/api/plan/islands-file.ts';
import { homesSchema } from '../../src/api/simulate/homes/homes-file.ts';
import { worldSchema } from '../../src/api/simulate/world-file.ts';
import { runFileSchema } from '../../src/coordinator/config/run-file.ts';
import { templateSchema } from '../../src/energy/meters/template/schema.ts';
import { siteSchema } from '../../src/energy/site/site-schema.ts';
import { ALIASES } from '../../src/util/aliases.ts';
import { keyNamesOf } from '../../src/util/formats/key-names.ts';
import type { Schema } from './json-schema.ts';
import { withAliases } from './schema-aliases.ts';

const SCHEMAS = {
  'run.schema.json': { title: 'Heliotrope run file', schema: runFileSchema, reused: 'inline' },
  'site.schema.json': { title: 'Heliotrope site file', schema: siteSchema, reused: 'inline' },
  'homes.schema.json': { title: 'Heliotrope homes file', schema: homesSchema, reused: 'inline' },
  'islands.schema.json': { title: 'Heliotrope islands file', schema: islandsSchema, reused: 'inline' },
  'world.schema.json': { title: 'Heliotrope world file', schema: worldSchema, reused: 'inline' },
  // Use references: the term schema recurs in the sums, products and alternatives of five source types.
  'meter-template.schema.json': { title: 'Heliotrope meter template', schema: templateSchema, reused: 'ref' },
} as const;

for (const [name, { title, schema, reused }] of Object.entries(SCHEMAS)) {
  const file = path.resolve(import.meta.dirname, '../../schema', name);
  const names = keyNamesOf(ALIASES.filter(({ scope }) => title === `Heliotrope ${scope}`));
  const generated = z.toJSONSchema(schema, { io: 'input', reused }) as Schema;
  const text = `${JSON.stringify({ title, ...withAliases(generated, names) }, null, 2)}\n`;
  if (!process.argv.includes('--check')) writeFileSync(file, text);
  else if (existsSync(file) && readFileSync(file, 'utf8') === text) console.log(`schema/${name} is current`);
  else {
    console.log(`schema/${name} is stale: npm run schema`);
    process.exitCode = 1;
  }
}
