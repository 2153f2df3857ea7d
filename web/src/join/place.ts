interface Place {
  readonly latitudeDeg: number;
  readonly longitudeDeg: number;
}

const GEOLOCATION_TIMEOUT_MS = 20_000;

/**
 * The device's location, which never leaves the browser. Without geolocation, the longitude is estimated from the time
 * zone and the latitude is 40° north.
 */
export function placeOf(): Promise<{ readonly place: Place; readonly guessed: boolean }> {
  const longitudeDeg = Math.max(-180, Math.min(180, -new Date().getTimezoneOffset() / 4));
  const guess = { place: { latitudeDeg: 40, longitudeDeg }, guessed: true };
  return new Promise((resolve) => {
    if (!('geolocation' in navigator)) return resolve(guess);
    navigator.geolocation.getCurrentPosition(
      ({ coords }) =>
        resolve({
          place: { latitudeDeg: Math.round(coords.latitude), longitudeDeg: Math.round(coords.longitude) },
          guessed: false,
        }),
      () => resolve(guess),
      { timeout: GEOLOCATION_TIMEOUT_MS, maximumAge: Number.POSITIVE_INFINITY },
    );
  });
}
