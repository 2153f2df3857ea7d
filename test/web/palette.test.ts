import { readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';

const TOKENS = readFileSync(path.resolve(import.meta.dirname, '../../web/src/design/tokens.css'), 'utf8');
const MEANINGS = ['training', 'sun', 'battery', 'grid', 'house'] as const;

type Color = readonly [number, number, number];

/** A color's value in the light or dark theme, as linear RGB. */
function colorOf(name: string, theme: 'light' | 'dark'): Color {
  const found = new RegExp(`--${name}: light-dark\\((#\\w{6}), (#\\w{6})\\)`).exec(TOKENS);
  if (found === null) throw new Error(`tokens.css has no colour ${name}.`);
  const hex = found[theme === 'light' ? 1 : 2]!;
  return [1, 3, 5].map((at) => {
    const value = Number.parseInt(hex.slice(at, at + 2), 16) / 255;
    return value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4;
  }) as unknown as Color;
}

/** WCAG 2.2, relative luminance and contrast ratio. */
const luminance = ([r, g, b]: Color): number => 0.2126 * r + 0.7152 * g + 0.0722 * b;
function contrast(a: Color, b: Color): number {
  const [high, low] = [luminance(a), luminance(b)].toSorted((x, y) => y - x) as [number, number];
  return (high + 0.05) / (low + 0.05);
}

/** Color vision deficiency simulation matrices: Machado, Oliveira and Fernandes (2009), severity 1. */
const EYES: Readonly<Record<string, readonly Color[]>> = {
  normal: [
    [1, 0, 0],
    [0, 1, 0],
    [0, 0, 1],
  ],
  protanopia: [
    [0.152286, 1.052583, -0.204868],
    [0.114503, 0.786281, 0.099216],
    [-0.003882, -0.048116, 1.051998],
  ],
  deuteranopia: [
    [0.367322, 0.860646, -0.227968],
    [0.280085, 0.672501, 0.047413],
    [-0.01182, 0.04294, 0.968881],
  ],
  tritanopia: [
    [1.255528, -0.076749, -0.178779],
    [-0.078411, 0.930809, 0.147602],
    [0.004733, 0.691367, 0.3039],
  ],
};
const dot = (a: Color, b: Color): number => a[0] * b[0] + a[1] * b[1] + a[2] * b[2];
const seen = (color: Color, eye: readonly Color[]): Color =>
  eye.map((row) => Math.min(1, Math.max(0, dot(row, color)))) as unknown as Color;

/** Distance in Oklab (Ottosson 2020) times 100. A just-noticeable difference is 2. */
function distance(a: Color, b: Color): number {
  const lab = ([r, g, bl]: Color): Color => {
    const [l, m, s] = [
      Math.cbrt(0.4122214708 * r + 0.5363325363 * g + 0.0514459929 * bl),
      Math.cbrt(0.2119034982 * r + 0.6806995451 * g + 0.1073969566 * bl),
      Math.cbrt(0.0883024619 * r + 0.2817188376 * g + 0.6299787005 * bl),
    ];
    return [
      0.2104542553 * l + 0.793617785 * m - 0.0040720468 * s,
      1.9779984951 * l - 2.428592205 * m + 0.4505937099 * s,
      0.0259040371 * l + 0.7827717662 * m - 0.808675766 * s,
    ];
  };
  const [x, y] = [lab(a), lab(b)];
  return 100 * Math.hypot(x[0] - y[0], x[1] - y[1], x[2] - y[2]);
}

describe.each(['light', 'dark'] as const)('the colors of the %s theme', (theme) => {
  it.each(Object.keys(EYES))('are distinguishable with color vision: %s', (eye) => {
    const colors = MEANINGS.map((name) => seen(colorOf(name, theme), EYES[eye]!));
    const distances = colors.flatMap((a, i) => colors.slice(i + 1).map((b) => distance(a, b)));
    expect(Math.min(...distances)).toBeGreaterThan(10);
  });

  it('contrast with the background: graphics 3:1, text 4.5:1', () => {
    for (const name of MEANINGS)
      expect(contrast(colorOf(name, theme), colorOf('page', theme)), name).toBeGreaterThan(3);
    for (const name of ['ink', 'muted', 'training', 'problem'])
      for (const behind of ['page', 'raised', 'wash'])
        expect(contrast(colorOf(name, theme), colorOf(behind, theme)), `${name} on ${behind}`).toBeGreaterThan(4.5);
  });
});
