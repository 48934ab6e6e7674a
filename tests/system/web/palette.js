// Returns a function: a picture (PNG, as base64) becomes {width, height, palette, pixels}. The palette has its 256
// most frequent colours, and each pixel is the number of the nearest one.
(async (png) => {
  const bytes = Uint8Array.from(atob(png), (character) => character.charCodeAt(0));
  const image = await createImageBitmap(new Blob([bytes]));
  const { width, height } = image;
  const canvas = new OffscreenCanvas(width, height).getContext("2d");
  canvas.drawImage(image, 0, 0);
  const colours = new Uint32Array(canvas.getImageData(0, 0, width, height).data.buffer);
  const counts = new Map();
  for (const colour of colours) counts.set(colour, (counts.get(colour) ?? 0) + 1);
  const ranked = [...counts].sort(([, one], [, other]) => other - one).map(([colour]) => colour);
  const palette = ranked.slice(0, 256).map((colour) => [colour & 255, (colour >> 8) & 255, (colour >> 16) & 255]);
  const distance = (colour, [red, green, blue]) =>
    ((colour & 255) - red) ** 2 + (((colour >> 8) & 255) - green) ** 2 + (((colour >> 16) & 255) - blue) ** 2;
  const numbers = new Map(ranked.map((colour, rank) => {
    if (rank < 256) return [colour, rank];
    const distances = palette.map((each) => distance(colour, each));
    return [colour, distances.indexOf(Math.min(...distances))];
  }));
  let pixels = "";
  for (const colour of colours) pixels += String.fromCharCode(numbers.get(colour));
  return { width, height, palette: palette.flat(), pixels: btoa(pixels) };
})
