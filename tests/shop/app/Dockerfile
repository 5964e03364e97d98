FROM debian-shop
RUN useradd --uid 1000 --create-home shop
WORKDIR /app
COPY --chown=shop shop.py .
USER shop
EXPOSE 8000
CMD ["gunicorn", "--bind", ":8000", "--preload", "--timeout", "120", "shop:application"]
