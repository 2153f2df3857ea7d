import { expect, it } from 'vitest';
import { asCommandOptions } from '../../src/api/command-options.ts';

it('gives the options of the API the names and units of their flags', () => {
  const options = { port: 0, reconnectTimeoutS: 0, maxUplinkMbitPerS: 2.5, uplinkMbitPerS: 40, lingerS: undefined };
  expect(asCommandOptions(options)).toStrictEqual({ port: 0, reconnectTimeout: 0, maxUp: 2_500_000, up: 40 });
});
