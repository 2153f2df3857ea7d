import path from 'node:path';
import { svelte } from '@sveltejs/vite-plugin-svelte';
import { defineConfig } from 'vite';

const root = import.meta.dirname;
/** The dev server proxies API requests to this URL, which `heliotrope dashboard` prints. */
const host = process.env.HELIOTROPE_DASHBOARD ?? 'http://127.0.0.1:7420';

export default defineConfig({
  root,
  plugins: [svelte({ configFile: false })],
  build: {
    outDir: path.join(root, '../dist/web'),
    emptyOutDir: true,
    target: 'es2022',
    // The content security policy forbids inlined assets.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    rollupOptions: {
      input: Object.fromEntries(
        ['index', 'join', 'home', 'public'].map((name) => [name, path.join(root, `${name}.html`)]),
      ),
    },
  },
  // The browser island's worker starts nested workers.
  worker: { format: 'es' },
  server: { proxy: { '/v1': { target: host, changeOrigin: true } } },
});
