import { csvRow } from '../../../src/util/csv.ts';
import { color } from '../data/theme.svelte.ts';

/** One column of a chart's table view and CSV export. */
export interface Column {
  readonly name: string;
  readonly values: readonly (number | string | null)[];
  readonly format?: ((value: number) => string) | undefined;
}

export interface Key {
  readonly name: string;
  readonly color: string;
  /** `glow` is a line above a translucent area. */
  readonly shape?: 'line' | 'dots' | 'dashed' | 'area' | 'faint' | 'glow' | 'mark' | undefined;
}

/** @param notices labels of simulated runs. They fill a last column, so that every copied row carries them. */
export function csvOf(own: readonly Column[], notices: readonly string[] = []): string {
  const rows = Math.max(0, ...own.map(({ values }) => values.length));
  const label = { name: 'Simulated', values: Array<string>(rows).fill(notices.join(' ')) };
  const columns = notices.length === 0 ? own : [...own, label];
  const lines = [csvRow(columns.map(({ name }) => name))];
  for (let i = 0; i < rows; i++) lines.push(csvRow(columns.map(({ values }) => values[i])));
  return `${lines.join('\n')}\n`;
}

export function save(name: string, content: Blob): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(content);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 10_000);
}

/** Renders the chart with its title and legend as a PNG, at the canvas's resolution. */
export async function pngOf(
  canvas: HTMLCanvasElement,
  title: string,
  keys: readonly Key[],
  notices: readonly string[] = [],
): Promise<Blob> {
  const scale = canvas.width / canvas.clientWidth;
  const [margin, top] = [20 * scale, (keys.length === 0 ? 56 : 80) * scale];
  const picture = document.createElement('canvas');
  picture.width = canvas.width + 2 * margin;
  const context = picture.getContext('2d')!;
  const smallFont = `400 ${12.5 * scale}px "Hanken Grotesk", sans-serif`;
  context.font = smallFont;
  const footer = notices.flatMap((notice) => wrapped(context, notice, canvas.width));
  const lineHeight = 18 * scale;
  picture.height = canvas.height + top + margin + footer.length * lineHeight;
  context.fillStyle = color('page');
  context.fillRect(0, 0, picture.width, picture.height);
  context.fillStyle = color('ink');
  context.font = `600 ${17 * scale}px "Hanken Grotesk", sans-serif`;
  context.fillText(notices.length === 0 ? title : `${title} (simulated)`, margin, 34 * scale, canvas.width);
  context.font = smallFont;
  for (const [i, line] of footer.entries()) context.fillText(line, margin, top + canvas.height + (i + 1) * lineHeight);
  let x = margin;
  for (const key of keys) {
    context.fillStyle = color(key.color);
    context.globalAlpha = key.shape === 'faint' ? 0.4 : 1;
    context.fillRect(x, 54 * scale, 14 * scale, 3 * scale);
    context.globalAlpha = 1;
    context.fillStyle = color('muted');
    context.fillText(key.name, x + 20 * scale, 60 * scale);
    x += (20 + 18) * scale + context.measureText(key.name).width;
  }
  context.drawImage(canvas, margin, top);
  return new Promise((resolve, reject) => {
    picture.toBlob((blob) => (blob === null ? reject(new Error('The PNG could not be created.')) : resolve(blob)));
  });
}

/** Breaks a text at spaces into lines that fit the width in the context's font. */
function wrapped(context: CanvasRenderingContext2D, text: string, width: number): readonly string[] {
  const lines: string[] = [];
  for (const word of text.split(' ')) {
    const longer = `${lines.at(-1)} ${word}`;
    if (lines.length > 0 && context.measureText(longer).width <= width) lines[lines.length - 1] = longer;
    else lines.push(word);
  }
  return lines;
}
