import { Command } from 'commander';
import { expect, it, onTestFinished, vi } from 'vitest';
import { withConditions } from '../../../src/cli/common/arguments.ts';
import { marketResumeCommand } from '../../../src/cli/market/resume-command.ts';

const TYPED = [
  "--budget 20 --market 'https://market.example/#fingerprint=ab' --max-carbon 0 --max-price 0.5 --prefer price",
  '--min-speed 100 --min-uplink 0.8Mbit/s --min-reliability 0.8 --gpu rtx4090 --gpu amd --min-gpu-memory 24',
  "--region eu --attribute 'tier=lab' --signed-by KEY --hours '22:00-06:00' --sdl deploy.yaml",
].join(' ');

it.each([TYPED, '--budget 20'])('the command that resumes a rented run repeats %s', (typed) => {
  vi.stubEnv('HELIOTROPE_RUNS', 'runs');
  onTestFinished(() => void vi.unstubAllEnvs());
  const command = withConditions(new Command().option('--budget <credits>').option('--market <url>'));
  const options = command.parse(typed.replaceAll("'", '').split(' '), { from: 'user' }).opts();
  expect(marketResumeCommand('runs/sun', options)).toBe(`heliotrope train --resume sun --on market ${typed}`);
});

it('the example above has every requirement that an order accepts', () => {
  for (const { long } of withConditions(new Command()).options) expect(TYPED.split(' ')).toContain(long);
});
