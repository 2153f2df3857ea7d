export function findProxy(name: 'nginx' | 'caddy' | 'squid'): string | undefined;
