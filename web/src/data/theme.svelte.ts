/** The color theme: light, dark or the system's. Charts are redrawn when it changes. */
const KEY = 'heliotrope.theme';
const dark = matchMedia('(prefers-color-scheme: dark)');

class Theme {
  chosen = $state<'light' | 'dark' | null>(remembered());
  #system = $state(dark.matches);
  readonly shown = $derived(this.chosen ?? (this.#system ? 'dark' : 'light'));

  constructor() {
    dark.addEventListener('change', () => {
      this.#system = dark.matches;
    });
    this.#apply();
  }

  toggle(): void {
    const other = this.shown === 'dark' ? 'light' : 'dark';
    this.chosen = other === (this.#system ? 'dark' : 'light') ? null : other;
    try {
      if (this.chosen === null) localStorage.removeItem(KEY);
      else localStorage.setItem(KEY, this.chosen);
    } catch {
      // Without local storage, the choice lasts until the page is closed.
    }
    this.#apply();
  }

  #apply(): void {
    if (this.chosen === null) delete document.documentElement.dataset.theme;
    else document.documentElement.dataset.theme = this.chosen;
  }
}

function remembered(): 'light' | 'dark' | null {
  try {
    const value = localStorage.getItem(KEY);
    return value === 'light' || value === 'dark' ? value : null;
  } catch {
    return null;
  }
}

export const theme = new Theme();

/** Resolves a color from tokens.css to a value that a canvas accepts. */
export function color(name: string): string {
  const probe = document.createElement('span');
  probe.style.color = `var(--${name})`;
  document.body.append(probe);
  const value = getComputedStyle(probe).color;
  probe.remove();
  return value;
}
