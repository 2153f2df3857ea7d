import { type Figure, publish } from '../common/figures.ts';
import { chosen } from '../common/sections.ts';
import { butterfly } from './butterfly.ts';
import { homes } from './homes.ts';
import { links } from './links.ts';
import { oneThin } from './one-slow-link.ts';
import { published } from './published.ts';
import { regions } from './regions.ts';
import { relays } from './relays.ts';
import type { Section } from './section.ts';
import { right } from './simulator-accuracy.ts';
import { worlds } from './worlds.ts';

const SECTIONS: readonly Section[] = [worlds, homes, published, right, oneThin, relays, regions, butterfly, links];

/**
 * Wide-area benchmarks: simulator speed and accuracy, and the effect of links, relays and regions. `only` selects
 * sections.
 */
export async function planet(options: {
  readonly short: boolean;
  readonly json: string | undefined;
  readonly only: readonly string[];
}): Promise<boolean> {
  const { only, json, short } = options;
  const startedAt = new Date();
  const sections = chosen(SECTIONS, only);
  if (sections === undefined) return false;
  const figures: Figure[] = [];
  for (const section of sections) {
    console.error(`${section.id} …`);
    figures.push(...(await section.figures({ short })));
  }
  publish('planet', startedAt, figures, json);
  return true;
}
