import { execFileSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { FOREIGN_SETTINGS } from '../../src/coordinator/config/training-arguments.ts';
import { forkedPython, PYTHON } from './python.ts';

const LIST_FIELDS = `
import dataclasses, json, pkgutil, sys
print(json.dumps({name: [field.name for field in dataclasses.fields(pkgutil.resolve_name(name))] for name in sys.argv[1:]}))`;

it.skipIf(PYTHON === undefined)('maps only settings that transformers, TRL and PEFT have', () => {
  const output = execFileSync(forkedPython(), ['-c', LIST_FIELDS, ...Object.keys(FOREIGN_SETTINGS)], {
    encoding: 'utf8',
  });
  const fields: Record<string, string[]> = JSON.parse(output.trim().split('\n').at(-1)!);
  for (const [owner, settings] of Object.entries(FOREIGN_SETTINGS))
    expect(
      settings.map(({ name }) => name).filter((name) => !fields[owner]!.includes(name)),
      owner,
    ).toEqual([]);
});
