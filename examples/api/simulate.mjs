import { simulate } from 'heliotrope';

for (const uplinkMbitPerS of [2, 200]) {
  const { status, endedMs } = await simulate({
    run: { parameters: 135e6, steps: 400, tokensPerStep: 8192 },
    islands: [{ name: 'office', count: 8, tokensPerS: 12_000, uplinkMbitPerS }],
  });
  console.log(`${uplinkMbitPerS} Mbit/s: ${status} after ${Math.round(endedMs / 1000)} simulated seconds`);
}
